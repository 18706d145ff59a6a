// Reads the records of shop.json with franz-go, and registers a version with a field of the given name.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"reflect"

	"github.com/bufbuild/protocompile"
	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"
)

var (
	ctx      = context.Background()
	registry = must(sr.NewClient(sr.URLs(os.Getenv("SCHEMA_REGISTRY_URL"))))
	header   sr.ConfluentHeader
)

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func parsed(text []byte) (value any) {
	check(json.Unmarshal(text, &value))
	return value
}

// Tells whether the record holds this value. All that it knows of the schema is from the registry.
func holds(record, expected []byte) bool {
	id, payload, err := header.DecodeID(record)
	check(err)
	schema := must(registry.SchemaByID(ctx, id))
	texts := map[string]string{}
	for _, reference := range schema.References {
		texts[reference.Name] = must(registry.SchemaByVersion(ctx, reference.Subject, reference.Version)).Schema.Schema
	}
	switch schema.Type {
	case sr.TypeProtobuf:
		texts["root"] = schema.Schema
		sources := &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(texts)}
		compiler := protocompile.Compiler{Resolver: protocompile.WithStandardImports(sources)}
		indexes, payload, err := header.DecodeIndex(payload, 2)
		check(err)
		message := must(compiler.Compile(ctx, "root"))[0].Messages().Get(indexes[0])
		for _, index := range indexes[1:] {
			message = message.Messages().Get(index)
		}
		found, wanted := dynamicpb.NewMessage(message), dynamicpb.NewMessage(message)
		check(proto.Unmarshal(payload, found))
		check(protojson.Unmarshal(expected, wanted))
		return proto.Equal(found, wanted)
	case sr.TypeAvro:
		for _, text := range texts {
			avro.MustParse(text)
		}
		var found any
		check(avro.Unmarshal(avro.MustParse(schema.Schema), payload, &found))
		payload = must(json.Marshal(found))
	}
	return reflect.DeepEqual(parsed(payload), parsed(expected))
}

func main() {
	var shop struct {
		Schemas map[string]map[string]any
		Topics  map[string]struct {
			By    []string
			Value json.RawMessage
		}
	}
	check(json.Unmarshal(must(os.ReadFile("shop.json")), &shop))
	for topic, entry := range shop.Topics {
		kafka := must(kgo.NewClient(kgo.SeedBrokers(os.Getenv("KAFKA_BOOTSTRAP_SERVERS")), kgo.ConsumeTopics(topic)))
		for range entry.By {
			if record := kafka.PollRecords(ctx, 1).Records()[0]; !holds(record.Value, entry.Value) {
				log.Fatalf("%s has %q", topic, record.Value)
			}
		}
		kafka.Close()
	}

	order, next := shop.Schemas["orders"], must(registry.SchemaByVersion(ctx, "orders-value", -1)).Schema
	order["fields"] = append(order["fields"].([]any), map[string]any{"name": os.Args[1], "type": "int", "default": 0})
	next.Schema = string(must(json.Marshal(order)))
	if created := must(registry.CreateSchema(ctx, "orders-value", next)); created.Version != 2 {
		log.Fatalf("the new version is %+v", created)
	}
}
