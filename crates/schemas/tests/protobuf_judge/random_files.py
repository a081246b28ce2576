"""Makes random valid `.proto` files."""

import random

KEYS = "int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64 bool string".split()
TYPES = [*KEYS, "bytes", "float", "double", "google.protobuf.Timestamp", ".custom.Note"]
DEFAULTS = {
    "int32": ["-0x10", "017"],
    "uint64": ["18446744073709551615"],
    "bool": ["true"],
    "string": [r'"ü\n\"" ' + r"'\x41\u00e4\''", '""'],
    "bytes": [r'"\000\xff\'a"'],
    "float": ["0.1", "-inf", "3"],
    "double": ["1e100", "nan", "-.5"],
}
TARGETS = ["File", "Message", "Field", "Oneof", "Enum", "EnumValue", "Service", "Method", "ExtensionRange"]
CUSTOM = """syntax = "proto3"; package custom; import "google/protobuf/descriptor.proto";
    enum Level { LOW = 0; HIGH = 1; }
    message Note { string text = 1; repeated sint64 numbers = 2; Note next = 3; Level level = 4; float weight = 5;
                   map<string, string> params = 6; bytes data = 7; }
""" + "".join(f"extend google.protobuf.{it}Options {{ Note {it.lower()}_note = 5000; }}\n" for it in TARGETS)
NOTES = [
    ' = { text: "a" numbers: [1, -2] numbers: 3, next { level: HIGH; weight: 1.5 } }',
    r' = { params: [{ key: "b" value: "1" }, { value: "2" key: "a" }] data: "\377" next: < text: "" > }',
    " = {}",
    ".next.level = HIGH",
    ".numbers = -0x7",
]


class RandomFile:
    """The file for a seed."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.syntax = self.random.choice(["proto2", "proto3", "2023", "2024"])
        self.is_edition = self.syntax.isdigit()
        self.count = 0
        self.types: list[str] = []

    def chance(self, probability: float = 0.25) -> bool:
        return self.random.random() < probability

    def number(self) -> int:
        self.count += 1
        return self.count * 389 % 9973

    def options(self, target: str) -> list[str]:
        options = [f"(custom.{target.lower()}_note){self.random.choice(NOTES)}"] if self.chance() else []
        if target not in ("Oneof", "ExtensionRange") and self.chance(0.1):
            options.append("deprecated = true")
        return options

    def statements(self, target: str) -> str:
        return "".join(f"option {it}; " for it in self.options(target))

    def brackets(self, options: list[str]) -> str:
        return f" [{', '.join(options)}]" if options else ""

    def field(self, scope: str, depth: int, in_oneof: bool = False) -> str:
        number = self.number()
        kind = self.random.choice(self.types if self.types and self.chance(0.4) else TYPES)
        if kind.startswith(f"{scope}.") and self.chance(0.5):
            kind = kind.removeprefix(f"{scope}.")
        labels = {"proto2": ["optional", "required"], "proto3": ["", "optional"]}.get(self.syntax, [""])
        label = "" if in_oneof else self.random.choice([*labels, "repeated"])
        options = self.options("Field")
        if self.syntax == "proto2" and depth < 3 and self.chance(0.1):
            body = self.body(f"{scope}.G{number}", depth + 1)
            return f"{label} group G{number} = {number}{self.brackets(options)} {{ {body} }}"
        if not in_oneof and self.chance(0.15):
            if self.is_edition and self.chance():
                options.append("features.repeated_field_encoding = EXPANDED")
            label, kind = "", f"map<{self.random.choice(KEYS)}, {kind}>"
        if self.syntax != "proto3" and label != "repeated" and kind in DEFAULTS and self.chance(0.6):
            options.append(f"default = {self.random.choice(DEFAULTS[kind])}")
        if self.is_edition and kind == ".custom.Note" and self.chance():
            options.append("features = { message_encoding: DELIMITED }")
        if self.chance(0.15):
            options.append(f'json_name = "{self.random.choice(["fieldN", "other"])}{number}"')
        return f"{label} {kind} field_n{number} = {number}{self.brackets(options)};"

    def enum(self, scope: str) -> str:
        name = f"E{self.number()}"
        self.types.append(f"{scope}.{name}")
        numbers = [0, *self.random.sample([-7, 1, 5, 2147483647], 2)]
        values = ""
        for index, number in enumerate(numbers):
            values += f"{name}_V{index} = {number}{self.brackets(self.options('EnumValue'))}; "
        alias = f"option allow_alias = true; {name}_ALIAS = 0;" if self.chance() else ""
        reserved = "reserved 10 to 20, -3;" if self.chance() else ""
        return f"enum {name} {{ {self.statements('Enum')}{values}{alias}{reserved} }}"

    def message(self, scope: str, depth: int) -> str:
        name = f"M{self.number()}"
        self.types.append(f"{scope}.{name}")
        export = "export " if self.syntax == "2024" and depth == 0 and self.chance() else ""
        return f"{export}message {name} {{ {self.body(f'{scope}.{name}', depth + 1)} }}"

    def body(self, scope: str, depth: int) -> str:
        parts = [self.statements("Message")]
        for _ in range(self.random.randrange(7)):
            if depth < 3 and self.chance(0.2):
                parts.append(self.message(scope, depth))
            elif self.chance(0.1):
                parts.append(self.enum(scope))
            elif self.chance(0.15):
                fields = " ".join(self.field(scope, 3, in_oneof=True) for _ in range(2))
                parts.append(f"oneof choice{self.number()} {{ {self.statements('Oneof')}{fields} }}")
            else:
                parts.append(self.field(scope, depth))
        if self.chance():
            parts.append("reserved 10010 to 10020, 10001; reserved " + ("b, a;" if self.is_edition else '"b", "a";'))
        if self.syntax != "proto3" and self.chance():
            label = "" if self.is_edition else "optional"
            parts.append(f"extensions 30000 to max, 20000{self.brackets(self.options('ExtensionRange'))};")
            parts.append(f"extend {scope} {{ {label} int32 more = 30001; repeated string most = 20000; }}")
        return " // }\n".join(parts) + "\n"

    def text(self) -> str:
        package = self.random.choice(["shop", "com.shop.v1"])
        parts = [f'{"edition" if self.is_edition else "syntax"} = "{self.syntax}";', f"package {package};"]
        parts.append(f'import "google/protobuf/timestamp.proto"; import {"public " * self.chance()}"custom.proto";')
        parts.append(self.statements("File") + 'option java_package = "a.b"; /* ; */ option optimize_for = SPEED;')
        parts.append(self.enum(f".{package}"))
        # This keeps protoc from warning of unused imports.
        parts.append("message Imports { repeated google.protobuf.Timestamp times = 1; repeated custom.Note note = 2; }")
        parts.extend(self.message(f".{package}", 0) for _ in range(self.random.randrange(1, 4)))
        if self.chance():
            method = f"rpc Call (stream custom.Note) returns (Imports) {{ {self.statements('Method')}}}"
            parts.append(f"service Shop {{ {self.statements('Service')}{method} }}")
        return "\n".join(parts)
