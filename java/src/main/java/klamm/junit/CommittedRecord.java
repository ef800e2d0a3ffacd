package klamm.junit;

import com.grack.nanojson.JsonObject;
import java.nio.charset.StandardCharsets;
import java.util.List;

/**
 * A committed record. Its key and value may be null. They are arrays, so compare their contents
 * instead of whole records.
 *
 * @param timestamp milliseconds since the Unix epoch
 */
public record CommittedRecord(
        int partition,
        long offset,
        long timestamp,
        byte[] key,
        byte[] value,
        List<Header> headers) {

    /** A record header, whose value may be null. */
    public record Header(String key, byte[] value) {}

    /** The key as UTF-8 text, or null. */
    public String keyText() {
        return key == null ? null : new String(key, StandardCharsets.UTF_8);
    }

    /** The value as UTF-8 text, or null. */
    public String valueText() {
        return value == null ? null : new String(value, StandardCharsets.UTF_8);
    }

    @Override
    public String toString() {
        return "%s=%s (partition %d, offset %d)"
                .formatted(keyText(), valueText(), partition, offset);
    }

    static CommittedRecord parse(JsonObject record) {
        return new CommittedRecord(
                record.getInt("partition"),
                record.getLong("offset"),
                record.getLong("timestamp"),
                Json.nullableBytes(record, "key"),
                Json.nullableBytes(record, "value"),
                Json.objects(
                        record.getArray("headers"),
                        it -> new Header(it.getString("key"), Json.nullableBytes(it, "value"))));
    }
}
