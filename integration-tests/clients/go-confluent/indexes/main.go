//go:build cgo

// Does what `python/schema-registry/indexes.py` does, with Confluent's serializers for Go.
package main

import (
	"encoding/hex"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func carryOut(url string, types *dynamicpb.Types, job []string) (string, error) {
	client := must(schemaregistry.NewClient(schemaregistry.NewConfig(url)))
	create := func(_ string, name string) (any, error) {
		found, err := types.FindMessageByName(protoreflect.FullName(name))
		if err != nil {
			return nil, err
		}
		return found.New().Interface(), nil
	}

	if len(job) == 2 {
		message := must(create("", job[1])).(*dynamicpb.Message)
		message.Set(message.Descriptor().Fields().ByName("order"), protoreflect.ValueOfString("7"))
		writer := must(protobuf.NewSerializer(client, serde.ValueSerde, protobuf.NewSerializerConfig()))
		written, err := writer.Serialize(job[0], message)
		return hex.EncodeToString(written), err
	}

	reader := must(protobuf.NewDeserializer(client, serde.ValueSerde, protobuf.NewDeserializerConfig()))
	reader.MessageFactory = create
	read, err := reader.Deserialize(job[0], must(hex.DecodeString(job[2])))
	if err != nil {
		return "", err
	}
	return string(proto.MessageName(read.(proto.Message))), nil
}

func main() {
	var files descriptorpb.FileDescriptorSet
	must(0, proto.Unmarshal(must(os.ReadFile(os.Args[2])), &files))
	types := dynamicpb.NewTypes(must(protodesc.NewFiles(&files)))

	for _, job := range os.Args[3:] {
		line, err := carryOut(os.Args[1], types, strings.Split(job, ","))
		if err != nil {
			line = "error: " + err.Error()
		}
		fmt.Println(line)
	}
}
