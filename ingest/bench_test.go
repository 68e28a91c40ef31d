package ingest

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"

	"github.com/muster-metrics/muster/ingest/peer"
	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/replica"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// discardStorage is a Storage that reads shares and discards them, so that a benchmark measures
// only the rest of the write path.
type discardStorage struct{ replica.Storage }

func (discardStorage) Append(_ context.Context, _ string, _ uint64, share *wire.Reader, _, _ bool, out []peerpb.Outcome) (uint64, int, error) {
	for share.Next() {
		for _, _, ok := share.Sample(); ok; {
			_, _, ok = share.Sample()
		}
	}
	clear(out)
	return 1, 0, nil
}

func (discardStorage) AppendMetadata(context.Context, string, uint64, []replica.Metadata) error {
	return nil
}

// cpu returns the CPU time that this process has used.
func cpu(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkPeerStream sends shares of 2,000 series to a peer that stores nothing.
func BenchmarkPeerStream(b *testing.B) {
	pool.PoisonReleased.Store(false)
	defer pool.PoisonReleased.Store(true)
	bd := newBed(b, 2, nil)
	bd.show(10, writetest.Table(b, 64, 2, 2, 1, 5))
	bd.nodes[1].stored.Storage = discardStorage{}
	batch := writetest.Batch(b, writetest.Realistic(0, 2000, now()))
	to := bd.nodes[1]
	sender := peer.NewSender(b.Context(), peer.Config{Streams: 1, MaxBytes: 1 << 30, MaxAge: time.Minute}, bd.nodes[0])
	defer sender.Close()
	id := to.id()
	done := make(chan peer.Answer, 1)
	b.SetBytes(int64(len(batch.Frames)))
	b.ReportAllocs()
	start := cpu(b)
	for b.Loop() {
		buf := pool.Get(len(batch.Frames))
		buf.B = append(buf.B, batch.Frames...)
		s := &peerpb.Share{
			Tenant: tenantID, Incarnation: 1, Ring: 1, Store: id[:], Seen: 10, Need: 5, Series: 2000, Samples: 2000,
		}
		sender.Send(peer.Request{Store: to.store, Node: to.name, Share: s, Frames: buf.B, Buffer: buf, Done: func(a peer.Answer) { done <- a }})
		if a := <-done; a.Err != nil || a.Result.Status != peerpb.Status_DONE {
			b.Fatal(a)
		}
	}
	b.ReportMetric((cpu(b)-start).Seconds()*1e6/float64(b.N)/2000, "cpu-s/Msamples")
}

// BenchmarkWriteRF3 writes 100,000 series repeatedly, 2,000 per request, with replication factor 3.
// storage=false leaves out the TSDB. It reports the CPU time of all nodes, excluding the encoding
// of the requests.
func BenchmarkWriteRF3(b *testing.B) {
	pool.PoisonReleased.Store(false)
	defer pool.PoisonReleased.Store(true)
	for _, nodes := range []int{3, 5} {
		for _, kept := range []bool{true, false} {
			b.Run(fmt.Sprintf("nodes=%d/storage=%t", nodes, kept), func(b *testing.B) {
				bd := newBed(b, nodes, nil)
				bd.show(10, writetest.Table(b, 4096, nodes, 3, 2, 5))
				if !kept {
					for _, n := range bd.nodes {
						n.stored.Storage = discardStorage{}
					}
				}
				benchWrites(b, bd)
			})
		}
	}
}

func benchWrites(b *testing.B, bd *bed) {
	const size, series = 2000, 100_000
	var bodies [series / size][]byte
	begin := now()
	raw := make([][]byte, len(bodies))
	for i := range bodies {
		raw[i], _ = writetest.Realistic(i*size, size, begin).Marshal()
		bodies[i] = snappy.Encode(nil, raw[i])
		if w := bd.nodes[i%len(bd.nodes)].postRaw(bodies[i]); w.Code != http.StatusNoContent {
			b.Fatal(w.Code, w.Body)
		}
	}
	var used time.Duration
	var round atomic.Int64
	b.ReportAllocs()
	n := 0
	for b.Loop() {
		i := n % len(bodies)
		if i == 0 { // prepare the next scrape, outside the measured time
			b.StopTimer()
			at := begin + 100*round.Add(1)
			for k := range bodies {
				retime(raw[k], begin, at)
				bodies[k] = snappy.Encode(bodies[k][:0], raw[k])
			}
			begin = at
			b.StartTimer()
		}
		start := cpu(b)
		if w := bd.nodes[i%len(bd.nodes)].postRaw(bodies[i]); w.Code != http.StatusNoContent {
			b.Fatal(w.Code, w.Body)
		}
		used += cpu(b) - start
		n++
	}
	b.ReportMetric(used.Seconds()*1e6/float64(n)/size, "cpu-s/Msamples")
}

// retime replaces a timestamp in an encoded request with another of the same encoded length.
func retime(raw []byte, from, to int64) {
	was, is := varint(from), varint(to)
	for i := 0; i+len(was) <= len(raw); i++ {
		if string(raw[i:i+len(was)]) == string(was) {
			copy(raw[i:], is)
			i += len(was)
		}
	}
}

func varint(v int64) []byte {
	var b []byte
	for u := uint64(v); ; u >>= 7 {
		if u < 0x80 {
			return append(b, byte(u))
		}
		b = append(b, byte(u)|0x80)
	}
}

// BenchmarkSplitWrite writes the series of BenchmarkWriteRF3 to one node without a TSDB, and splits them by job.
func BenchmarkSplitWrite(b *testing.B) {
	pool.PoisonReleased.Store(false)
	defer pool.PoisonReleased.Store(true)
	for _, recorded := range []bool{false, true} {
		b.Run(fmt.Sprintf("recorded=%t", recorded), func(b *testing.B) {
			bd := newBed(b, 1, nil)
			n := bd.nodes[0]
			n.stored.Storage = discardStorage{}
			v := bd.view(n, 10, writetest.Table(b, 64, 1, 1, 1, 5), nil)
			v.SplitLabel = "job"
			v.Tenant = func(string) (view.Tenant, bool) {
				return view.Tenant{Incarnation: 1, Ring: 1, Routed: 1, OutOfOrderWindow: time.Hour, FutureWindow: time.Hour}, true
			}
			if recorded {
				v.SharedSender = func(context.Context, string) (string, bool) { return "token", true }
			}
			n.ing.SetView(v)
			benchWrites(b, bd)
		})
	}
}
