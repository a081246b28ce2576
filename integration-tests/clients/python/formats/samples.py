"""Writes random values of random schemas with the libraries of Protobuf and Avro: samples.py SEED SCHEMAS

Each line of the output is a schema in JSON, with its references and with values. A value has its bytes in hexadecimal
digits, and the JSON that they stand for. For Protobuf, that is the library's own.
"""

import base64
import datetime
import decimal
import io
import json
import math
import random
import sys
import tempfile
import uuid
from importlib import resources
from pathlib import Path

import fastavro
import google.type
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from google.protobuf.descriptor import FieldDescriptor
from grpc_tools import protoc

VALUES = 8
KEYS = "int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64 bool string".split()
SCALARS = [*KEYS, "double", "float", "bytes"]
WRAPPERS = [f"{name}Value" for name in "Bool Bytes Double Float Int32 Int64 String UInt32 UInt64".split()]
WELL_KNOWN = ["Any", "Duration", "Empty", "FieldMask", "ListValue", "Struct", "Timestamp", "Value", *WRAPPERS]
COMMON = """CalendarPeriod Color Date DateTime DayOfWeek Decimal Expr Fraction Interval LatLng LocalizedText Money Month
PhoneNumber PostalAddress Quaternion TimeOfDay TimeZone""".split()
BUILT_IN = [f"google.protobuf.{name}" for name in WELL_KNOWN] + [f"google.type.{name}" for name in COMMON]
COMMON_FOLDER = Path(list(google.type.__path__)[0])
IMPORTS = [
    f"google/protobuf/{name}.proto" for name in "any duration empty field_mask struct timestamp wrappers".split()
]
IMPORTS += sorted(f"google/type/{file.name}" for file in COMMON_FOLDER.glob("*.proto"))
HEADERS = ['syntax = "proto2";', 'syntax = "proto3";', 'syntax = "proto3";', 'edition = "2023";']
HEADERS.append('edition = "2023"; option features.field_presence = IMPLICIT;')
EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.timezone.utc)


def integer(low, high):
    return random.choice([low, high, 0, 1, random.randint(low, high), random.randint(max(low, -200), 200)])


def signed(bits):
    return integer(-(2 ** (bits - 1)), 2 ** (bits - 1) - 1)


def text():
    return "".join(random.choices('ab "\\\n\0ü€😀{[', k=random.randrange(5)))


def real(is_double):
    """A float has few digits, so that both sides print the same ones."""
    finite = random.uniform(-1, 1) * 10.0 ** random.randint(-200, 200) if is_double else random.randint(-999, 999) / 8
    return random.choice([finite, finite, finite, 0.0, math.inf, -math.inf, math.nan])


def proto_message(name, header, types, depth):
    numbers = iter(random.sample([*range(1, 40), 2047, 2048, 2**29 - 1], 20))
    lines = [f"enum Kind {{ {name}_A = 0; {name}_B = 1; {name}_C = -7; }}"]
    types = [*types, name, "Kind"]
    if depth == 0:
        lines.append(proto_message("Inner", header, types, 1))
        types.append("Inner")

    def field(label, kind=None, options=""):
        number = next(numbers)
        kind = kind or random.choice(random.choice([SCALARS, types, BUILT_IN]))
        return f"{label} {kind} field_{number} = {number}{options};"

    for _ in range(random.randint(1, 8)):
        match random.randrange(7):
            case 0:
                lines.append(field("repeated"))
            case 1:
                lines.append(field("", f"map<{random.choice(KEYS)}, {random.choice(SCALARS + types + BUILT_IN)}>"))
            case 2:
                lines.append(f"oneof choice_{len(lines)} {{ {field('')} {field('')} }}")
            case 3 if "edition" in header:
                presence = random.choice(["IMPLICIT", "EXPLICIT"])
                lines.append(field("", random.choice(SCALARS), f" [features.field_presence = {presence}]"))
            case 3:
                lines.append(field("optional"))
            case _:
                lines.append(field("optional" if "proto2" in header else ""))
    return f"message {name} {{\n" + "\n".join(lines) + "\n}"


def proto_file(package, imported):
    """Every second file imports the one before it."""
    header = random.choice(HEADERS)
    imports = "".join(f'import "{name}";\n' for name in IMPORTS + [f"{name}.proto" for name in imported])
    types = [f"{name}.Root" for name in imported]
    return f"{header}\npackage {package};\n{imports}{proto_message('Root', header, types, 0)}"


def scalar(field):
    match field.cpp_type:
        case FieldDescriptor.CPPTYPE_INT32 | FieldDescriptor.CPPTYPE_INT64:
            return signed(32 if field.cpp_type == FieldDescriptor.CPPTYPE_INT32 else 64)
        case FieldDescriptor.CPPTYPE_UINT32 | FieldDescriptor.CPPTYPE_UINT64:
            return integer(0, 2 ** (32 if field.cpp_type == FieldDescriptor.CPPTYPE_UINT32 else 64) - 1)
        case FieldDescriptor.CPPTYPE_DOUBLE | FieldDescriptor.CPPTYPE_FLOAT:
            return real(field.cpp_type == FieldDescriptor.CPPTYPE_DOUBLE)
        case FieldDescriptor.CPPTYPE_BOOL:
            return random.random() < 0.5
        case FieldDescriptor.CPPTYPE_ENUM:
            return random.choice(
                [it.number for it in field.enum_type.values] + ([] if field.enum_type.is_closed else [99])
            )
    return random.randbytes(random.randrange(5)) if field.type == FieldDescriptor.TYPE_BYTES else text()


def fill(message, root, depth):
    """Sets random fields. `root` is the descriptor of a message that an Any may hold."""
    message.SetInParent()
    nanoseconds = random.choice([0, 5_000_000, 7_000, random.randrange(10**9)])
    match message.DESCRIPTOR.full_name.removeprefix("google.protobuf."):
        case "Timestamp":
            message.seconds, message.nanos = integer(-62135596800, 253402300799), nanoseconds
        case "Duration":
            sign = random.choice([1, -1])
            message.seconds, message.nanos = sign * integer(0, 315576000000), sign * nanoseconds
        case "FieldMask":
            message.paths.extend(random.sample(["a", "user.display_name", "b_c_d"], random.randrange(3)))
        case "Value":
            json_format.ParseDict(random.choice([None, 1.5, "x", False, [], {"a": [1, {}]}]), message)
        case "Any" if depth < 3:
            built_in = root.file.pool.FindMessageTypeByName(f"google.protobuf.{random.choice(WELL_KNOWN)}")
            inner = message_factory.GetMessageClass(random.choice([root, built_in]))()
            fill(inner, root, depth + 1)
            message.type_url, message.value = (
                f"type.googleapis.com/{inner.DESCRIPTOR.full_name}",
                inner.SerializeToString(),
            )
        case "Any":
            pass
        case _:
            for field in message.DESCRIPTOR.fields:
                if random.random() < 0.7 and (depth < 3 or not field.message_type):
                    fill_field(message, field, root, depth + 1)


def fill_field(message, field, root, depth):
    value = getattr(message, field.name)
    for _ in range(random.randrange(3) if field.is_repeated else 1):
        if field.message_type and field.message_type.GetOptions().map_entry:
            key, entry = scalar(field.message_type.fields[0]), field.message_type.fields[1]
            if not entry.message_type:
                value[key] = scalar(entry)
            elif key not in value:
                fill(value[key], root, depth)
        elif field.message_type:
            fill(value.add() if field.is_repeated else value, root, depth)
        elif field.is_repeated:
            value.append(scalar(field))
        else:
            setattr(message, field.name, scalar(field))


def protobuf_samples(count):
    imported = {f"p{index}": [f"p{index - 1}"] * (index % 2) for index in range(count)}
    sources = {package: proto_file(package, names) for package, names in imported.items()}
    with tempfile.TemporaryDirectory() as folder:
        for package, source in sources.items():
            Path(folder, f"{package}.proto").write_text(source)
        includes = [folder, COMMON_FOLDER.parent.parent, resources.files("grpc_tools") / "_proto"]
        options = [*(f"-I{path}" for path in includes), "--include_imports", f"--descriptor_set_out={folder}/all"]
        if protoc.main(["protoc", *options, *(f"{package}.proto" for package in sources)]) != 0:
            sys.exit("protoc has refused a schema")
        files = descriptor_pb2.FileDescriptorSet.FromString(Path(folder, "all").read_bytes()).file
    pool = descriptor_pool.DescriptorPool()
    for file in files:
        pool.Add(file)
    descriptors = {file.package: base64.b64encode(file.SerializeToString()).decode() for file in files}
    for package, names in imported.items():
        root, values = pool.FindMessageTypeByName(f"{package}.Root"), []
        for _ in range(VALUES):
            message = message_factory.GetMessageClass(root)()
            fill(message, root, 0)
            expected = json_format.MessageToDict(
                message,
                always_print_fields_with_no_presence=True,
                preserving_proto_field_name=True,
                descriptor_pool=pool,
            )
            # The zero names the first message of the file.
            values.append({"bytes": "00" + message.SerializeToString().hex(), "json": expected})
        for form in (sources, descriptors):
            yield {
                "type": "PROTOBUF",
                "schema": form[package],
                "references": [(f"{it}.proto", form[it]) for it in names],
                "values": values,
            }


def same(value):
    return value, value


def binary(size):
    value = random.randbytes(size)
    return value, base64.b64encode(value).decode()


def avro_real(is_double):
    value = real(is_double)
    return value, value if math.isfinite(value) else json.dumps(value)


def moment(unit, shown):
    """A time in whole units of microseconds, and the part of its ISO 8601 that is `shown`."""
    value = EPOCH + datetime.timedelta(microseconds=integer(-(10**16), 10**16) // unit * unit)
    places = (
        "seconds" if value.microsecond == 0 else "milliseconds" if value.microsecond % 1000 == 0 else "microseconds"
    )
    plain = value.replace(tzinfo=None)
    return {
        "date": (value.date(), value.date().isoformat()),
        "time": (value.time(), value.time().isoformat(places)),
        "timestamp": (value, plain.isoformat("T", places) + "Z"),
    }[shown]


def avro_decimal(scale):
    value = decimal.Decimal(integer(-(10**12), 10**12)).scaleb(-scale)
    return value, float(value)


def avro_type(names, depth):
    """A schema, its name in a union, and a function that returns a value for the library with its JSON."""
    name = f"space{random.randrange(2)}.Type{random.getrandbits(40)}"
    match random.randrange(4 if depth > 3 else 9):
        case 0 | 1:
            kind, make = random.choice(
                [
                    ("null", lambda: same(None)),
                    ("boolean", lambda: same(random.random() < 0.5)),
                    ("int", lambda: same(signed(32))),
                    ("long", lambda: same(signed(64))),
                    ("float", lambda: avro_real(False)),
                    ("double", lambda: avro_real(True)),
                    ("string", lambda: same(text())),
                    ("bytes", lambda: binary(random.randrange(5))),
                ]
            )
            return kind, kind, make
        case 2:
            scale, identifier = random.randrange(6), uuid.UUID(int=random.getrandbits(128))
            kind, logical, make = random.choice(
                [
                    ("int", "date", lambda: moment(1, "date")),
                    ("int", "time-millis", lambda: moment(1000, "time")),
                    ("long", "time-micros", lambda: moment(1, "time")),
                    ("long", "timestamp-millis", lambda: moment(1000, "timestamp")),
                    ("long", "timestamp-micros", lambda: moment(1, "timestamp")),
                    ("bytes", "decimal", lambda: avro_decimal(scale)),
                    ("string", "uuid", lambda: (identifier, str(identifier))),
                ]
            )
            return {"type": kind, "logicalType": logical, "precision": 20, "scale": scale}, kind, make
        case 3 if names and random.random() < 0.5:
            name, make = random.choice(names)
            return name, name, make
        case 3:
            size = random.randint(1, 4)
            schema, make = random.choice(
                [
                    ({"type": "fixed", "size": size}, lambda: binary(size)),
                    ({"type": "enum", "symbols": ["A", "B", "C"]}, lambda: same(random.choice("ABC"))),
                ]
            )
            names.append((name, make))
            return {**schema, "name": name}, name, make
        case 4:
            items, _, item = avro_type(names, depth + 1)
            return (
                {"type": "array", "items": items},
                "array",
                lambda: split([item() for _ in range(random.randrange(4))]),
            )
        case 5:
            items, _, item = avro_type(names, depth + 1)
            return (
                {"type": "map", "values": items},
                "map",
                lambda: split({text(): item() for _ in range(random.randrange(4))}),
            )
        case 6:
            return avro_union(names, depth + 1)
    return avro_record(name, names, depth + 1)


def split(pairs):
    """The values for the library, and their JSON."""
    if isinstance(pairs, dict):
        return tuple({key: pair[side] for key, pair in pairs.items()} for side in (0, 1))
    return tuple([pair[side] for pair in pairs] for side in (0, 1))


def avro_union(names, depth):
    branches = {"null": ("null", lambda: same(None))} if random.random() < 0.5 else {}
    for _ in range(random.randint(1, 3)):
        # A branch that is left out must not define names.
        defined = list(names)
        schema, name, make = avro_type(defined, depth)
        if name != "union" and name not in branches:
            branches[name], names[:] = (schema, make), defined
    branches = branches or {"null": ("null", lambda: same(None))}

    def make():
        name = random.choice(list(branches))
        value, shown = branches[name][1]()
        return (name, value), shown if name == "null" or len(branches.keys() - {"null"}) == 1 else {name: shown}

    return [schema for schema, _ in branches.values()], "union", make


def avro_record(name, names, depth):
    fields = {f"field_{index}": avro_type(names, depth) for index in range(random.randint(1, 6))}

    def make():
        return split({field: kind[2]() for field, kind in fields.items()})

    names.append((name, make))
    return (
        {"type": "record", "name": name, "fields": [{"name": it, "type": kind[0]} for it, kind in fields.items()]},
        name,
        make,
    )


def avro_samples(count):
    for _ in range(count):
        schema, _, make = avro_record("Root", [], 0)
        parsed, values = fastavro.parse_schema(schema), []
        for _ in range(VALUES):
            (value, expected), written = make(), io.BytesIO()
            fastavro.schemaless_writer(written, parsed, value)
            values.append({"bytes": written.getvalue().hex(), "json": expected})
        yield {"type": "AVRO", "schema": json.dumps(schema), "references": [], "values": values}


if __name__ == "__main__":
    random.seed(int(sys.argv[1]))
    for sample in [*protobuf_samples(int(sys.argv[2])), *avro_samples(int(sys.argv[2]))]:
        print(json.dumps(sample, allow_nan=False))
