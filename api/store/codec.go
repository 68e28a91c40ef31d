package store

import (
	"fmt"

	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/encoding/proto" // gRPC's default codec, for messages without muster's generated code
	"google.golang.org/grpc/mem"
)

// codec encodes and decodes muster's messages with their generated code, and all other messages
// (health, reflection) with gRPC's own codec. Both produce the same wire format.
type codec struct{ other encoding.CodecV2 }

func newCodec() encoding.CodecV2 { return codec{encoding.GetCodecV2("proto")} }

type message interface {
	SizeVT() int
	MarshalToSizedBufferVT(b []byte) (int, error)
}

// reader is a message that can decode itself. The input bytes are valid only during the call.
type reader interface{ UnmarshalVT(b []byte) error }

func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	m, ok := v.(message)
	if !ok {
		return c.other.Marshal(v)
	}
	pool := mem.DefaultBufferPool()
	buf := pool.Get(m.SizeVT())
	if _, err := m.MarshalToSizedBufferVT(*buf); err != nil {
		pool.Put(buf)
		return nil, fmt.Errorf("encode %T: %w", v, err)
	}
	return mem.BufferSlice{mem.NewBuffer(buf, pool)}, nil
}

func (c codec) Unmarshal(data mem.BufferSlice, v any) error {
	m, ok := v.(reader)
	if !ok {
		return c.other.Unmarshal(data, v)
	}
	buf := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buf.Free()
	if err := m.UnmarshalVT(buf.ReadOnlyData()); err != nil {
		return fmt.Errorf("decode %T: %w", v, err)
	}
	return nil
}

func (codec) Name() string { return "proto" }
