package klamm.junit;

import com.grack.nanojson.JsonArray;
import com.grack.nanojson.JsonObject;
import java.util.Base64;
import java.util.List;
import java.util.function.Function;

/** Converts the values of the control API's responses. */
final class Json {
    private Json() {}

    static <T> List<T> objects(JsonArray array, Function<JsonObject, T> convert) {
        return array.stream().map(JsonObject.class::cast).map(convert).toList();
    }

    static List<Integer> integers(JsonArray array) {
        return array.stream().map(number -> ((Number) number).intValue()).toList();
    }

    static Integer nullableInt(JsonObject object, String key) {
        return object.isNull(key) ? null : object.getInt(key);
    }

    static byte[] nullableBytes(JsonObject object, String key) {
        return object.isNull(key) ? null : Base64.getDecoder().decode(object.getString(key));
    }
}
