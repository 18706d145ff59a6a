package kbo.junit;

import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * Reads the JSON that kbo writes, which is valid. Java has no parser, and a library would compete with
 * the version that the tests use.
 */
final class Json {
    private final String text;
    private int at;

    private Json(String text) {
        this.text = text;
    }

    /** Returns a Map, a List, a String, a Long, a BigDecimal, a Boolean or null. */
    static Object parse(String text) {
        return new Json(text).value();
    }

    private Object value() {
        if (skipToken("{")) {
            Map<String, Object> fields = new LinkedHashMap<>();
            while (!skipToken("}")) {
                String name = (String) value();
                skipToken(":");
                fields.put(name, value());
                skipToken(",");
            }
            return fields;
        }
        if (skip("[")) {
            List<Object> items = new ArrayList<>();
            while (!skipToken("]")) {
                items.add(value());
                skipToken(",");
            }
            return items;
        }
        return skip("\"") ? string() : literal();
    }

    private String string() {
        var string = new StringBuilder();
        while (!skip("\"")) {
            if (skip("\\u")) {
                string.append((char) Integer.parseInt(text, at, at + 4, 16));
                at += 4;
            } else if (skip("\\")) {
                string.append("\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(text.charAt(at++))));
            } else {
                string.append(text.charAt(at++));
            }
        }
        return string.toString();
    }

    private Object literal() {
        int start = at;
        while (at < text.length() && ",]} ".indexOf(text.charAt(at)) < 0) {
            at++;
        }
        String word = text.substring(start, at);
        return switch (word) {
            case "null" -> null;
            case "true", "false" -> Boolean.valueOf(word);
            default -> {
                try {
                    yield Long.valueOf(word);
                } catch (NumberFormatException _) {
                    yield new BigDecimal(word);
                }
            }
        };
    }

    /** The value of a record is as its producer has written it, but on one line. */
    private boolean skipToken(String token) {
        while (text.startsWith(" ", at)) {
            at++;
        }
        return skip(token);
    }

    private boolean skip(String token) {
        boolean isNext = text.startsWith(token, at);
        if (isNext) {
            at += token.length();
        }
        return isNext;
    }
}
