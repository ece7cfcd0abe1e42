# Set the addresses and the images here. docs/deploying.md says which secrets to create first.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - secure.yaml
  - serve.yaml
  - orders.yaml
configMapGenerator:
  - name: zms
    literals:
      - ZMS_ZK=zk-0.zk:2181,zk-1.zk:2181,zk-2.zk:2181/prod
      - ZMS_SECRETS_ALLOW=/run/secrets/kafka
      - ZMS_SECRETS_HOSTS=*.kafka.example.com
images:
  - name: zmsctl
    newName: registry.example.com/zmsctl
    newTag: 0.2.0
  - name: zms-orders
    newName: registry.example.com/zms-orders
    newTag: 0.2.0
