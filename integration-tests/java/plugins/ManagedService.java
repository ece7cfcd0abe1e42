package plugins;

import java.util.Map;
import java.util.Set;
import javax.security.auth.callback.Callback;
import javax.security.auth.callback.UnsupportedCallbackException;
import org.apache.kafka.common.errors.PolicyViolationException;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerExtensionsValidatorCallback;
import org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler;
import org.apache.kafka.server.policy.CreateTopicPolicy;

/** Broker plug-ins that imitate the restrictions of managed services. */
public final class ManagedService {
    /** Permits few topic settings, and only the brokers' default replication factor. */
    public static final class TopicPolicy implements CreateTopicPolicy {
        private static final Set<String> EDITABLE = Set.of("cleanup.policy", "max.message.bytes", "retention.ms");
        private short replicas;

        @Override
        public void configure(Map<String, ?> broker) {
            Object factor = broker.get("default.replication.factor");
            replicas = factor == null ? 1 : Short.parseShort(factor.toString());
        }

        @Override
        public void validate(RequestMetadata request) {
            if (request.topic().startsWith("__")) {
                return;
            }
            if (request.replicationFactor() != null && request.replicationFactor() != replicas) {
                throw new PolicyViolationException("the replication factor must be " + replicas);
            }
            if (!EDITABLE.containsAll(request.configs().keySet())) {
                throw new PolicyViolationException("a topic may set only " + EDITABLE);
            }
        }

        @Override
        public void close() { }
    }

    /** Accepts an unsigned token if the extension logicalCluster comes with it. */
    public static final class Login extends OAuthBearerUnsecuredValidatorCallbackHandler {
        @Override
        public void handle(Callback[] callbacks) throws UnsupportedCallbackException {
            if (callbacks[0] instanceof OAuthBearerExtensionsValidatorCallback extensions
                && !"lkc-1".equals(extensions.inputExtensions().map().get("logicalCluster"))) {
                extensions.error("logicalCluster", "unknown cluster");
            } else {
                super.handle(callbacks);
            }
        }
    }
}
