package otlp

import (
	"encoding/json"
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/muster-metrics/muster/ingest/wire"
)

// maxDepth is the maximum nesting depth of messages. The attributes of a data point are at depth
// ten; only nested attribute values are deeper.
const maxDepth = 64

// Measure estimates the memory needed to decode a body. It fails with wire.ErrFraming if the body
// is malformed or nested too deeply.
func Measure(body []byte, isJSON bool) (int64, error) {
	if isJSON {
		return measureJSON(body)
	}
	n, err := measure(body, request, 0)
	if err != nil {
		return 0, fmt.Errorf("%w: %w", wire.ErrFraming, err)
	}
	return n + int64(len(body)), nil // decoded strings take at most the size of the body
}

// kind identifies a message type of opentelemetry.proto.collector.metrics.v1 that contains other
// messages, or that takes more space in memory than in the body.
type kind uint8

const (
	request kind = iota
	resourceMetrics
	resource
	scopeMetrics
	scope
	metric
	numbers // OTLP's Gauge and Sum messages, which both hold number data points
	numberPoint
	histograms
	histogramPoint
	exponentials
	exponentialPoint
	buckets
	summaries
	summaryPoint
	exemplar
	keyValue
	anyValue
	arrayValue
	keyValues
	entity
	leaf // an element of a repeated field that contains no nested messages

	kinds
)

// bytesOf is the memory used by one decoded OTLP message of each type, including its entry in a
// slice that may have grown to twice its length.
var bytesOf = [kinds]int64{
	resourceMetrics: 160, resource: 0, scopeMetrics: 160, scope: 0, metric: 144,
	numbers: 48, numberPoint: 160, histograms: 48, histogramPoint: 224, exponentials: 48, exponentialPoint: 256,
	buckets: 0, summaries: 48, summaryPoint: 144, exemplar: 176, keyValue: 96, anyValue: 48,
	arrayValue: 48, keyValues: 48, entity: 112, leaf: 64,
}

// childrenOf describes how OTLP messages nest: for each message type, it maps protobuf field
// numbers to the message types of those fields.
var childrenOf = [kinds]map[protowire.Number]kind{
	request:          {1: resourceMetrics},
	resourceMetrics:  {1: resource, 2: scopeMetrics, 1000: scopeMetrics},
	resource:         {1: keyValue, 3: entity},
	scopeMetrics:     {1: scope, 2: metric},
	scope:            {3: keyValue},
	metric:           {5: numbers, 7: numbers, 9: histograms, 10: exponentials, 11: summaries, 12: keyValue},
	numbers:          {1: numberPoint},
	numberPoint:      {5: exemplar, 7: keyValue},
	histograms:       {1: histogramPoint},
	histogramPoint:   {8: exemplar, 9: keyValue},
	exponentials:     {1: exponentialPoint},
	exponentialPoint: {1: keyValue, 8: buckets, 9: buckets, 11: exemplar},
	summaries:        {1: summaryPoint},
	summaryPoint:     {6: leaf, 7: keyValue},
	exemplar:         {7: keyValue},
	keyValue:         {2: anyValue},
	anyValue:         {5: arrayValue, 6: keyValues},
	arrayValue:       {1: anyValue},
	keyValues:        {1: keyValue},
	entity:           {3: leaf, 4: leaf},
}

// bucketBytes is the memory used by one decoded and converted bucket count, which may take as
// little as one byte in the body.
const bucketBytes = 24

func measure(b []byte, k kind, depth int) (int64, error) {
	if depth > maxDepth {
		return 0, fmt.Errorf("values are nested more than %d levels deep", maxDepth)
	}
	sum := bytesOf[k]
	if k == buckets {
		sum += bucketBytes * int64(len(b))
	}
	for len(b) > 0 {
		number, wireType, n := protowire.ConsumeTag(b)
		if n < 0 {
			return 0, protowire.ParseError(n)
		}
		b = b[n:]
		child, ok := childrenOf[k][number]
		if !ok || wireType != protowire.BytesType {
			if n = protowire.ConsumeFieldValue(number, wireType, b); n < 0 {
				return 0, protowire.ParseError(n)
			}
			b = b[n:]
			continue
		}
		m, n := protowire.ConsumeBytes(b)
		if n < 0 {
			return 0, protowire.ParseError(n)
		}
		b = b[n:]
		if k == entity { // the keys of an OTLP EntityRef are strings, so do not parse them as messages
			sum += bytesOf[leaf]
			continue
		}
		inner, err := measure(m, child, depth+1)
		if err != nil {
			return 0, err
		}
		sum += inner
	}
	return sum, nil
}

// The maximum memory, in bytes, that each object, array and comma of a JSON body needs once it is
// decoded.
const (
	objectBytes = 256
	arrayBytes  = 32
	commaBytes  = bucketBytes
)

func measureJSON(b []byte) (int64, error) {
	if !json.Valid(b) {
		return 0, fmt.Errorf("%w: not JSON", wire.ErrFraming)
	}
	sum, depth, quoted := int64(len(b)), 0, false
	for i := 0; i < len(b); i++ {
		switch c := b[i]; {
		case quoted && c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == '{' || c == '[':
			if depth++; depth > 2*maxDepth {
				return 0, fmt.Errorf("%w: values are nested more than %d levels deep", wire.ErrFraming, 2*maxDepth)
			}
			sum += arrayBytes
			if c == '{' {
				sum += objectBytes - arrayBytes
			}
		case c == '}' || c == ']':
			depth--
		case c == ',':
			sum += commaBytes
		}
	}
	return sum, nil
}
