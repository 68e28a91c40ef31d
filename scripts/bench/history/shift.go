package history

import (
	"context"
	"encoding/binary"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/fileutil"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// A record is a chunk, or a series in an index. Only its first timestamp is absolute, and that takes
// six bytes from 1971 to 2039, so a shift moves no other byte.
type record struct {
	offset int    // of data in the file
	data   []byte // the bytes that the following checksum covers
	timeAt int    // offset of the timestamp in data
}

func (r record) end() int { return r.offset + len(r.data) + crc32.Size }

// shifted returns the data with other times, and its checksum.
func (r record) shifted(ms int64) []byte {
	out := slices.Clone(r.data)
	first, _ := binary.Varint(out[r.timeAt:])
	binary.PutVarint(out[r.timeAt:], first+ms)
	return binary.BigEndian.AppendUint32(out, blockdir.Checksum(out))
}

// findRecords returns the sorted records of the stored series, by file name. Their chunks must fit in one file.
func (s Spec) findRecords(ctx context.Context, dir string) (map[string][]record, error) {
	const segment = blockdir.ChunksName + "/000001"
	const chunkHeaderBytes = 3 // encoding and number of samples
	data, err := os.ReadFile(filepath.Join(dir, segment))
	if err != nil {
		return nil, err
	}
	found := map[string][]record{}
	for at := chunks.SegmentHeaderSize; at < len(data); {
		length, header := binary.Uvarint(data[at:])
		r := record{at + header, data[at+header:][:length+chunks.ChunkEncodingSize], chunkHeaderBytes}
		found[segment] = append(found[segment], r)
		at = r.end()
	}
	found[blockdir.IndexName], err = s.findSeries(ctx, dir)
	return found, err
}

func (s Spec) findSeries(ctx context.Context, dir string) (found []record, _ error) {
	const seriesAlignment = 16
	file, err := fileutil.OpenMmapFile(filepath.Join(dir, blockdir.IndexName))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	ix, err := blockdir.OpenIndex(dir)
	if err != nil {
		return nil, err
	}
	defer ix.Close()
	name, value := index.AllPostingsKey()
	all, err := ix.Postings(ctx, name, value)
	if err != nil {
		return nil, err
	}
	for i := 0; all.Next(); i++ {
		if !s.stores(i) {
			continue
		}
		at := int(all.At()) * seriesAlignment
		length, header := binary.Uvarint(file.Bytes()[at:])
		data := slices.Clone(file.Bytes()[at+header:][:length])
		rest := encoding.Decbuf{B: data}
		for range 2*rest.Uvarint() + 1 { // the labels' symbols, and the number of chunks
			rest.Uvarint()
		}
		found = append(found, record{at + header, data, len(data) - rest.Len()})
	}
	return found, all.Err()
}

// shiftedBody shifts the records in a range of a file, and counts its bytes.
type shiftedBody struct {
	io.ReadCloser
	offset  int // of the next byte in the file
	records []record
	shift   int64
	count   *atomic.Int64
}

func (b *shiftedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	first, _ := slices.BinarySearchFunc(b.records, b.offset, func(r record, offset int) int { return r.end() - offset })
	for _, r := range b.records[first:] {
		at := r.offset - b.offset
		if at >= n {
			break
		}
		copy(p[max(at, 0):n], r.shifted(b.shift)[max(-at, 0):])
	}
	b.offset += n
	b.count.Add(int64(n))
	return n, err
}
