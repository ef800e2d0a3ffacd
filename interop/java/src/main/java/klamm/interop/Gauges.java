package klamm.interop;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.Arrays;
import java.util.Map;
import javax.management.Attribute;
import javax.management.AttributeList;
import javax.management.InstanceNotFoundException;
import javax.management.MBeanAttributeInfo;
import javax.management.MBeanServerConnection;
import javax.management.ObjectName;
import javax.management.remote.JMXConnector;
import javax.management.remote.JMXConnectorFactory;
import javax.management.remote.JMXServiceURL;

/** Reads the JMX metrics of an Apache Kafka server. */
final class Gauges {
    void register(Map<String, Peer.Op> ops) {
        ops.put("jmx", args -> read(
            Peer.required(args, "port").asInt(), args.path("pattern").asText("kafka.*:*")));
    }

    private static JsonNode read(int port, String pattern) throws Exception {
        JMXServiceURL url =
            new JMXServiceURL("service:jmx:rmi:///jndi/rmi://127.0.0.1:" + port + "/jmxrmi");
        ArrayNode out = Peer.NODES.arrayNode();
        try (JMXConnector connector = JMXConnectorFactory.connect(url)) {
            MBeanServerConnection server = connector.getMBeanServerConnection();
            for (ObjectName name : server.queryNames(new ObjectName(pattern), null)) {
                ObjectNode bean = out.addObject();
                bean.put("domain", name.getDomain());
                ObjectNode keys = bean.putObject("keys");
                name.getKeyPropertyList().forEach(keys::put);
                ObjectNode values = bean.putObject("values");
                for (Attribute attribute : attributes(server, name).asList()) {
                    Object value = attribute.getValue();
                    if (value instanceof Number number) {
                        values.put(attribute.getName(), number.doubleValue());
                    } else if (value instanceof String text) {
                        values.put(attribute.getName(), text);
                    }
                }
            }
        }
        return out;
    }

    /** Reads all attributes in one call. A bean that was unregistered meanwhile has none. */
    private static AttributeList attributes(MBeanServerConnection server, ObjectName name)
            throws Exception {
        try {
            MBeanAttributeInfo[] all = server.getMBeanInfo(name).getAttributes();
            return server.getAttributes(
                name, Arrays.stream(all).map(MBeanAttributeInfo::getName).toArray(String[]::new));
        } catch (InstanceNotFoundException e) {
            return new AttributeList();
        }
    }
}
