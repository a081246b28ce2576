"""Compares what the test in `main.rs` makes of `.proto` files with what `protoc` makes of them."""

import base64
import difflib
import importlib
import struct
import sys
import sysconfig
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from random_files import CUSTOM, RandomFile

# These packages are only in the judge's own environment, where a check of types does not look.
protoc = importlib.import_module("grpc_tools.protoc")
descriptor_pb2 = importlib.import_module("google.protobuf.descriptor_pb2")
descriptor_pool = importlib.import_module("google.protobuf.descriptor_pool")
message_factory = importlib.import_module("google.protobuf.message_factory")

RANDOM_FILE_COUNT = 300
PACKAGES = Path(sysconfig.get_paths()["purelib"])
ROOTS = [PACKAGES / "grpc_tools/_proto", PACKAGES]


class Reading(NamedTuple):
    canonical: str
    normalized: str
    lookup: str
    serialized: str


class DisagreementError(Exception):
    pass


def encoded(data: bytes) -> str:
    return base64.b64encode(data).decode()


def read(text: str, references: list[str]) -> Reading:
    print(" ".join(encoded(part.encode()) for part in [text, *references]), flush=True)
    parts = [base64.b64decode(part).decode() for part in input().split(" ")]
    if len(parts) == 1:
        raise DisagreementError(f"refused: {parts[0]}")
    return Reading(*parts)


def compiled(directory: Path, name: str, text: str) -> list[Any]:
    """The descriptors of a file's imports, and then its own."""
    (directory / name).parent.mkdir(parents=True, exist_ok=True)
    (directory / name).write_text(text, encoding="utf-8")
    output = directory / "output"
    paths = [f"-I{root}" for root in [directory, *ROOTS]]
    if protoc.main(["protoc", *paths, "--include_imports", "--retain_options", f"-o{output}", name]) != 0:
        raise DisagreementError(f"protoc refuses\n{text}")
    (directory / name).unlink()
    return list(descriptor_pb2.FileDescriptorSet.FromString(output.read_bytes()).file)


def parts_of(message: Any) -> Iterator[Any]:
    """A descriptor with all that are within it, except options."""
    yield message
    for field, value in message.ListFields():
        if field.message_type and field.name != "options":
            for child in value if field.is_repeated else [value]:
                yield from parts_of(child)


def comparable(pool: Any, data: bytes, *, keeps_order: bool) -> str:
    """The text of a descriptor, with the custom options that the pool knows."""
    file = message_factory.GetMessageClass(pool.FindMessageTypeByName("google.protobuf.FileDescriptorProto"))()
    file.ParseFromString(data)
    file.ClearField("name")
    for part in parts_of(file):
        if hasattr(part, "options") and part.options.ByteSize() == 0:
            part.ClearField("options")
        if getattr(part, "default_value", "") and part.type in (part.TYPE_FLOAT, part.TYPE_DOUBLE):
            width = "f" if part.type == part.TYPE_FLOAT else "d"
            part.default_value = struct.pack(width, float(part.default_value)).hex()
        if not keeps_order and hasattr(part, "oneof_decl"):
            # The printer moves oneofs behind the other fields.
            part.field.sort(key=lambda field: field.number)
        if not keeps_order and hasattr(part, "public_dependency"):
            public = [f"public {part.dependency[index]}" for index in part.public_dependency]
            part.dependency[:] = sorted([*part.dependency, *public])
            part.ClearField("public_dependency")
    # Extensions are printed in the order in which they were read, and this sorts them.
    return str(type(file).FromString(file.SerializeToString(deterministic=True)))


def require_equal(what: str, expected: str, found: str) -> None:
    if expected != found:
        lines = list(difflib.unified_diff(expected.splitlines(), found.splitlines(), lineterm=""))
        raise DisagreementError("\n".join([what, *lines[:30]]))


def pool_with(files: list[bytes]) -> Any:
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(descriptor_pb2.DESCRIPTOR.serialized_pb)
    for file in files:
        if descriptor_pb2.FileDescriptorProto.FromString(file).name != descriptor_pb2.DESCRIPTOR.name:
            pool.AddSerializedFile(file)
    return pool


def is_built_in(name: str) -> bool:
    return str(Path(name).parent) in ("google/protobuf", "google/type")


def judge(directory: Path, name: str, text: str) -> None:
    *imports, own = compiled(directory, name, text)
    as_text: list[str] = []
    as_descriptors: list[str] = []
    for file in (it for it in imports if not is_built_in(it.name)):
        path = next(root / file.name for root in [directory, *ROOTS] if (root / file.name).exists())
        as_text += [file.name, path.read_text(encoding="utf-8")]
        as_descriptors += [file.name, encoded(file.SerializeToString())]
    ours = read(text, as_text)
    pool = pool_with([it.SerializeToString() for it in [*imports, own]])
    expected = {it: comparable(pool, own.SerializeToString(), keeps_order=it) for it in (True, False)}
    serialized = base64.b64decode(ours.serialized)
    require_equal("our descriptor", expected[True], comparable(pool, serialized, keeps_order=True))
    if name != descriptor_pb2.DESCRIPTOR.name:
        pool_with([*(it.SerializeToString() for it in imports), serialized])

    of_descriptor = read(encoded(own.SerializeToString()), as_descriptors)
    printed_texts = [ours.canonical]
    # Where the entry of a map precedes a message, a descriptor is another schema, and protoc refuses its text.
    if "option map_entry = true;" not in of_descriptor.lookup:
        require_equal("the lookup text of the descriptor", ours.lookup, of_descriptor.lookup)
        require_equal("the normalized text of the descriptor", ours.normalized, of_descriptor.normalized)
        printed_texts.append(of_descriptor.canonical)
    for printed in printed_texts:
        again = compiled(directory, name, printed)[-1].SerializeToString()
        require_equal("the descriptor of our text", expected[False], comparable(pool, again, keeps_order=False))
        require_equal("our text, printed again", printed, read(printed, as_text).canonical)
    normalized = compiled(directory, name, ours.normalized)[-1].SerializeToString()
    require_equal("the normalized text", ours.lookup, read(encoded(normalized), as_text).lookup)


def judge_built_in(name: str, text: str) -> None:
    """Compares the declarations of a built-in file with those of the original, without options and reservations."""

    def declarations(serialized: str) -> str:
        file = descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(serialized))
        for part in parts_of(file):
            for ignored in ("options", "default_value", "reserved_range", "reserved_name"):
                if hasattr(part, ignored):
                    part.ClearField(ignored)
        return str(file)

    print(encoded(name.encode()), encoded(b"built-in"), flush=True)
    ours = base64.b64decode(input()).decode()
    require_equal("the built-in file", declarations(read(text, []).serialized), declarations(read(ours, []).serialized))


def main() -> None:
    files = {f"random{seed}.proto": RandomFile(seed).text() for seed in range(RANDOM_FILE_COUNT)}
    for root in ROOTS:
        for path in sorted(root.glob("google/**/*.proto")):
            files[str(path.relative_to(root))] = path.read_text(encoding="utf-8")
    failures = 0
    with tempfile.TemporaryDirectory() as directory:
        (Path(directory) / "custom.proto").write_text(CUSTOM, encoding="utf-8")
        for name, text in files.items():
            try:
                judge(Path(directory), name, text)
                if is_built_in(name):
                    judge_built_in(name, text)
            except DisagreementError as error:
                failures += 1
                print(f"DIFFERENT {name}: {error}", file=sys.stderr)
    print(f"protoc agrees on {len(files) - failures} of {len(files)} files", file=sys.stderr)
    sys.exit(1 if failures else 0)


if __name__ == "__main__":
    main()
