import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.stream.Collectors;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.acl.AccessControlEntry;
import org.apache.kafka.common.acl.AccessControlEntryFilter;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourcePatternFilter;
import org.apache.kafka.common.resource.ResourceType;

/** Edits the ACLs of the cluster at BOOTSTRAP. Answers each input line (add ACL, remove ACL, list TOPIC) with one line. */
public final class KafkaAcls {
    public static void main(String[] arguments) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", arguments[0]))) {
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                try {
                    System.out.println("ok " + execute(admin, line.split(" ")));
                } catch (Exception error) {
                    System.out.println(error.toString().replace('\n', ' '));
                }
            }
        }
    }

    private static String execute(Admin admin, String[] words) throws Exception {
        if (words[0].equals("list")) {
            return list(admin, words[1]);
        }
        AclBinding acl = parse(words);
        boolean add = words[0].equals("add");
        if (add) {
            admin.createAcls(List.of(acl)).all().get();
        } else {
            admin.deleteAcls(List.of(acl.toFilter())).all().get();
        }
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(60);
        while (admin.describeAcls(acl.toFilter()).values().get().contains(acl) != add) {
            if (System.nanoTime() > deadline) {
                throw new TimeoutException("the broker does not report the change");
            }
            Thread.sleep(10);
        }
        return "";
    }

    private static String list(Admin admin, String topic) throws Exception {
        ResourcePatternFilter resource = new ResourcePatternFilter(ResourceType.TOPIC, topic, PatternType.LITERAL);
        return admin.describeAcls(new AclBindingFilter(resource, AccessControlEntryFilter.ANY)).values().get().stream()
            .map(AclBinding::entry)
            .map(entry -> lowerCase(entry.permissionType()) + " " + entry.principal() + " " + lowerCase(entry.operation()))
            .sorted()
            .collect(Collectors.joining(","));
    }

    private static AclBinding parse(String[] words) {
        String name = words[5];
        boolean prefixed = name.length() > 1 && name.endsWith("*");
        return new AclBinding(
            new ResourcePattern(
                ResourceType.valueOf(constant(words[4])),
                prefixed ? name.substring(0, name.length() - 1) : name,
                prefixed ? PatternType.PREFIXED : PatternType.LITERAL),
            new AccessControlEntry(
                "User:" + words[2], "*", AclOperation.valueOf(constant(words[3])), AclPermissionType.valueOf(constant(words[1]))));
    }

    /** Converts DescribeConfigs to DESCRIBE_CONFIGS. */
    private static String constant(String name) {
        return name.replaceAll("([a-z])([A-Z])", "$1_$2").toUpperCase(Locale.ROOT);
    }

    private static String lowerCase(Enum<?> value) {
        return value.name().toLowerCase(Locale.ROOT);
    }
}
