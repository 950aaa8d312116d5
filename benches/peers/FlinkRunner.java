import com.sun.management.OperatingSystemMXBean;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.lang.management.ManagementFactory;
import java.time.Instant;
import java.time.LocalDateTime;
import java.time.ZoneOffset;
import java.util.LinkedHashMap;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.flink.table.api.EnvironmentSettings;
import org.apache.flink.table.api.TableDescriptor;
import org.apache.flink.table.api.TableEnvironment;
import org.apache.flink.types.RowKind;

/**
 * Runs one job per line of standard input, a JSON array: "collect", "discard" or a folder for CSV files, statements, and a query.
 * Prints the changelog if it is collected, and then the CPU seconds of the process. All jobs share one JVM, so its compiled code is warm.
 */
public class FlinkRunner {
    public static void main(String[] arguments) throws Exception {
        var json = new ObjectMapper();
        var system = (OperatingSystemMXBean) ManagementFactory.getOperatingSystemMXBean();
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            var job = json.readValue(line, String[].class);
            var tables = TableEnvironment.create(EnvironmentSettings.inStreamingMode());
            tables.getConfig()
                .set("parallelism.default", "1")
                .set("pipeline.object-reuse", "true")
                .set("table.local-time-zone", "UTC")
                .set("table.exec.mini-batch.enabled", "true")
                .set("table.exec.mini-batch.allow-latency", "2s")
                .set("table.exec.mini-batch.size", "50000");
            for (int index = 1; index < job.length - 1; index++) {
                tables.executeSql(job[index]);
            }
            var query = tables.sqlQuery(job[job.length - 1]);
            System.gc();
            long before = system.getProcessCpuTime();
            if (job[0].equals("discard")) {
                query.executeInsert(TableDescriptor.forConnector("blackhole").build()).await();
            } else if (!job[0].equals("collect")) {
                var files = TableDescriptor.forConnector("filesystem").option("path", job[0]).format("csv");
                query.executeInsert(files.partitionedBy("dt", "hm").build()).await();
            } else {
                for (var rows = query.execute().collect(); rows.hasNext(); ) {
                    var row = rows.next();
                    var fields = new LinkedHashMap<String, Object>();
                    row.getFieldNames(true).forEach(name -> fields.put(name, plain(row.getField(name))));
                    boolean isAdded = row.getKind() == RowKind.INSERT || row.getKind() == RowKind.UPDATE_AFTER;
                    System.out.println((isAdded ? "+" : "-") + json.writeValueAsString(fields));
                }
            }
            System.out.println("=" + (system.getProcessCpuTime() - before) / 1e9);
        }
        System.exit(0);
    }

    static Object plain(Object value) {
        if (value instanceof LocalDateTime time) {
            return time.toInstant(ZoneOffset.UTC).toEpochMilli();
        }
        return value instanceof Instant time ? time.toEpochMilli() : value;
    }
}
