import com.google.gson.Gson;
import com.google.gson.stream.JsonReader;
import com.google.gson.stream.JsonToken;
import com.sun.management.OperatingSystemMXBean;
import io.siddhi.core.SiddhiManager;
import io.siddhi.core.event.Event;
import io.siddhi.core.stream.output.StreamCallback;
import io.siddhi.query.api.definition.Attribute;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.lang.management.ManagementFactory;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;

/** Like FlinkRunner, for jobs that consist of "collect" or "discard", an input file, and a Siddhi application. */
public class SiddhiRunner {
    public static void main(String[] arguments) throws Exception {
        var json = new Gson();
        var system = (OperatingSystemMXBean) ManagementFactory.getOperatingSystemMXBean();
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            var job = json.fromJson(line, String[].class);
            var app = new SiddhiManager().createSiddhiAppRuntime("@app:playback " + job[2]);
            var streams = app.getStreamDefinitionMap();
            var names = streams.get("Result").getAttributeNameArray();
            boolean collects = job[0].equals("collect");
            app.addCallback("Result", new StreamCallback() {
                public void receive(Event[] events) {
                    for (int index = 0; collects && index < events.length; index++) {
                        var row = new HashMap<String, Object>();
                        for (int column = 0; column < names.length; column++) {
                            row.put(names[column], events[index].getData(column));
                        }
                        System.out.println("+" + json.toJson(row));
                    }
                }
            });
            app.start();
            System.gc();
            long before = system.getProcessCpuTime();
            var fields = new HashMap<String, String>();
            try (var reader = new JsonReader(Files.newBufferedReader(Path.of(job[1])))) {
                reader.setLenient(true);
                while (reader.peek() != JsonToken.END_DOCUMENT) {
                    for (reader.beginObject(); reader.hasNext(); ) {
                        fields.put(reader.nextName(), reader.nextString());
                    }
                    reader.endObject();
                    var stream = streams.get(fields.get("type"));
                    if (stream != null) {
                        var attributes = stream.getAttributeList();
                        var values = new Object[attributes.size()];
                        for (int index = 0; index < values.length; index++) {
                            values[index] = parse(attributes.get(index), fields.get(attributes.get(index).getName()));
                        }
                        app.getInputHandler(stream.getId()).send((Long) values[0], values);
                    }
                }
            }
            // Siddhi has no end of input. A far later reading closes the last window.
            if (job[2].contains("externalTimeBatch")) {
                long later = Long.parseLong(fields.get("ts")) + 3_600_000;
                app.getInputHandler("SensorReading").send(later, new Object[] {later, "", 100.0, 0L});
            }
            System.out.println("=" + (system.getProcessCpuTime() - before) / 1e9);
            app.shutdown();
        }
        System.exit(0);
    }

    static Object parse(Attribute attribute, String text) {
        return switch (attribute.getType()) {
            case LONG -> Long.valueOf(text);
            case DOUBLE -> Double.valueOf(text);
            default -> text;
        };
    }
}
