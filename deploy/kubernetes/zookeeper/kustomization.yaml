# An optional ensemble of three, at the addresses that ../kustomization.yaml has in ZMS_ZK.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ensemble.yaml
configMapGenerator:
  - name: zk
    files: [zoo.cfg]
