import java.io.FileReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyQueryMetadata;
import org.apache.kafka.streams.StoreQueryParameters;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.errors.InvalidStateStoreException;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.KTable;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.Repartitioned;
import org.apache.kafka.streams.processor.StandbyUpdateListener;
import org.apache.kafka.streams.processor.TaskId;
import org.apache.kafka.streams.state.HostInfo;
import org.apache.kafka.streams.state.QueryableStoreTypes;

/**
 * Counts the words of the topic `words` into the topic `counts`. The arguments are a file of settings and the words to
 * look up. Whenever its view changes, the program prints `view STATE WORD:OWNER:STANDBYS:COUNT...`, with ports for the
 * instances, and a count only for its own words.
 *
 * The setting `with.store` adds a store, `with.joins` adds joins with fixed partition counts, and `fail.on` names a word
 * that stops all instances. Standby and warm-up tasks restore slowly while the file that `slow.while` names exists.
 */
public class WordCounter {
    public static void main(String[] arguments) throws Exception {
        Properties settings = new Properties();
        try (FileReader file = new FileReader(arguments[0])) {
            settings.load(file);
        }
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        HostInfo self = HostInfo.buildFromEndpoint(settings.getProperty("application.server"));
        List<String> words = List.of(arguments).subList(1, arguments.length);

        KafkaStreams streams = new KafkaStreams(topology(settings), settings);
        streams.setUncaughtExceptionHandler(error -> StreamThreadExceptionResponse.SHUTDOWN_APPLICATION);
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        if (settings.containsKey("slow.while")) {
            streams.setStandbyUpdateListener(new Brake(Path.of(settings.getProperty("slow.while"))));
        }
        streams.start();
        for (String printed = ""; ; Thread.sleep(200)) {
            KafkaStreams.State state = streams.state();
            String view = "view " + state;
            if (state == KafkaStreams.State.RUNNING) {
                view += words.stream().map(word -> lookUp(streams, self, word)).collect(Collectors.joining());
            }
            if (!view.equals(printed)) {
                System.out.println(printed = view);
            }
        }
    }

    record Brake(Path file) implements StandbyUpdateListener {
        public void onBatchLoaded(TopicPartition changelog, String store, TaskId task, long offset, long size, long end) {
            if (Files.exists(file)) {
                LockSupport.parkNanos(200_000_000);
            }
        }

        public void onUpdateStart(TopicPartition changelog, String store, long offset) {}

        public void onUpdateSuspended(TopicPartition changelog, String store, long offset, long end, SuspendReason reason) {}
    }

    static Topology topology(Properties settings) {
        String poison = settings.getProperty("fail.on");
        StreamsBuilder builder = new StreamsBuilder();
        KStream<String, String> words = builder.<String, String>stream("words").peek((key, word) -> {
            if (word.equals(poison)) {
                throw new IllegalArgumentException(word);
            }
        }).filter((key, word) -> word.startsWith("word"));
        KTable<String, Long> counts = words.groupBy((key, word) -> word, Grouped.as("by-word")).count(Materialized.as("counts"));
        counts.toStream().to("counts", Produced.valueSerde(Serdes.Long()));
        if (settings.containsKey("with.store")) {
            counts.mapValues(count -> count.toString(), Materialized.as("texts"));
        }
        if (settings.containsKey("with.joins")) {
            addJoin(words, 3);
            KTable<String, String> seen = addJoin(words, 5);
            // A foreign-key join forms a cycle of subtopologies.
            counts.join(seen, count -> "word" + count, (Long count, String word) -> word);
        }
        return builder.build();
    }

    /** The table's repartition topic must take the fixed count of the stream's. */
    static KTable<String, String> addJoin(KStream<String, String> words, int partitions) {
        KTable<String, String> seen = words.selectKey((key, word) -> word).toTable(Materialized.as("seen-" + partitions));
        words.repartition(Repartitioned.<String, String>as("fixed-" + partitions).withNumberOfPartitions(partitions))
            .join(seen, (left, right) -> left);
        return seen;
    }

    static String lookUp(KafkaStreams streams, HostInfo self, String word) {
        try {
            KeyQueryMetadata found = streams.queryMetadataForKey("counts", word, Serdes.String().serializer());
            if (found == null || found.equals(KeyQueryMetadata.NOT_AVAILABLE)) {
                return "";
            }
            var store = StoreQueryParameters.fromNameAndType("counts", QueryableStoreTypes.<String, Long>keyValueStore());
            Long count = found.activeHost().equals(self) ? streams.store(store.withPartition(found.partition())).get(word) : null;
            String standbys = found.standbyHosts().stream().map(host -> "" + host.port()).sorted().collect(Collectors.joining(","));
            return " " + word + ":" + found.activeHost().port() + ":" + standbys + ":" + (count == null ? "" : count);
        } catch (InvalidStateStoreException | IllegalStateException duringRebalance) {
            return "";
        }
    }
}
