package dohle;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** A value in the line of {@code dohle dev --json}. Java has no parser of its own, and this jar has no dependencies. */
final class Json {
    private final Map<String, Json> fields = new LinkedHashMap<>();
    private final List<Json> elements = new ArrayList<>();
    private String text;

    private Json() { }

    /** Reads JSON without blanks between its parts, as the binary prints it. */
    static Json parse(String line) {
        return new Parser(line).value();
    }

    /** Throws a {@link DohleException} if this object lacks the field. */
    Json field(String name) {
        Json value = fields.get(name);
        if (value == null) {
            throw new DohleException("dohle dev has printed no " + name + ", so its binary is older than this jar");
        }

        return value;
    }

    Map<String, Json> fields() {
        return fields;
    }

    List<Json> elements() {
        return elements;
    }

    /** The text of a string or a number, or null for JSON's null. */
    String text() {
        return text;
    }

    private static final class Parser {
        private final String line;
        private int position;

        Parser(String line) {
            this.line = line;
        }

        Json value() {
            Json value = new Json();
            if (skip('{')) {
                while (!skip('}')) {
                    String name = string();
                    expect(':');
                    value.fields.put(name, value());
                    skip(',');
                }
            } else if (skip('[')) {
                while (!skip(']')) {
                    value.elements.add(value());
                    skip(',');
                }
            } else {
                value.text = peek() == '"' ? string() : literal();
            }

            return value;
        }

        private String string() {
            expect('"');
            StringBuilder text = new StringBuilder();
            while (!skip('"')) {
                text.append(skip('\\') ? escaped() : next());
            }

            return text.toString();
        }

        private char escaped() {
            char letter = next();
            return switch (letter) {
                case 'b' -> '\b';
                case 'f' -> '\f';
                case 'n' -> '\n';
                case 'r' -> '\r';
                case 't' -> '\t';
                case 'u' -> (char) Integer.parseInt(new String(new char[] {next(), next(), next(), next()}), 16);
                default -> letter;
            };
        }

        private String literal() {
            StringBuilder text = new StringBuilder();
            do {
                text.append(next());
            } while (",]}".indexOf(peek()) < 0);

            return "null".contentEquals(text) ? null : text.toString();
        }

        private void expect(char wanted) {
            if (!skip(wanted)) {
                throw malformed();
            }
        }

        private boolean skip(char wanted) {
            if (peek() != wanted) {
                return false;
            }

            position++;
            return true;
        }

        private char next() {
            char next = peek();
            position++;
            return next;
        }

        private char peek() {
            if (position == line.length()) {
                throw malformed();
            }

            return line.charAt(position);
        }

        private DohleException malformed() {
            return new DohleException("dohle dev has not printed its addresses, but: " + line);
        }
    }
}
