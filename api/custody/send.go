package custody

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/oklog/ulid/v2"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

const (
	pieceBytes = 512 << 10
	sealRounds = 3 // the first seal returns the missing blocks, the second confirms that all are there
	// idleTimeout is how long a custodian may take for the next piece or answer.
	idleTimeout = time.Minute
)

// sendTo chooses a custodian that is none of the nodes besides, sends it the blocks that it
// lacks, and seals the store there.
func (l *Evacuator) sendTo(ctx context.Context, of *clusterpb.Store, parts []tenantBlocks, need int64, besides []uint32) (health.Copy, error) {
	to, err := l.ensureCustodian(ctx, ring.Store(of.GetNumber()), need, besides)
	if err != nil {
		return to, err
	}
	return to, l.fill(ctx, of, parts, to)
}

// fill sends a custodian the blocks that it lacks, and seals the store there.
func (l *Evacuator) fill(ctx context.Context, of *clusterpb.Store, parts []tenantBlocks, to health.Copy) error {
	node := l.cfg.State().Holder(to.Node).GetName()
	stage := "giving blocks to " + node
	l.setProgress(stage, "store %d, %d blocks", of.GetNumber(), countBlocks(parts))
	conn, err := l.cfg.Dial(ctx, node)
	if err != nil {
		return err
	}
	client := peerpb.NewCustodyClient(conn)
	seal := sealOf(of.GetId(), to.Custody, parts)
	for range sealRounds {
		asking, end := context.WithTimeout(ctx, idleTimeout)
		answer, err := client.Seal(asking, seal)
		end()
		if err != nil {
			return fmt.Errorf("seal store %d: %w", of.GetNumber(), plainError(err))
		}
		if len(answer.GetMissing()) == 0 {
			return nil
		}
		if err := l.sendMissing(ctx, stage, client, seal, parts, answer.GetMissing()); err != nil {
			return err
		}
	}
	return fmt.Errorf("seal store %d: blocks that were sent are still missing", of.GetNumber())
}

// bytesOf is the size of all blocks on disk.
func bytesOf(parts []tenantBlocks) (n int64) {
	for _, p := range parts {
		for _, b := range p.blocks {
			files, err := b.Files()
			if err != nil {
				continue // it is being removed; sending it reports the error
			}
			for _, f := range files {
				n += f.Size
			}
		}
	}
	return n
}

func sealOf(store []byte, custody uint64, parts []tenantBlocks) *peerpb.SealRequest {
	out := &peerpb.SealRequest{Store: store, Custody: custody}
	for _, p := range parts {
		t := &peerpb.SealedTenant{Tenant: p.key.Tenant, Incarnation: p.key.Incarnation}
		for _, b := range p.blocks {
			t.Blocks = append(t.Blocks, bytes.Clone(b.ULID[:]))
		}
		for _, g := range p.gaps {
			t.Gaps = append(t.Gaps, &peerpb.Interval{MinTime: g.Mint, MaxTime: g.Maxt, PowerCut: g.PowerCut, Fetched: g.Fetched})
		}
		out.Tenants = append(out.Tenants, t)
	}
	return out
}

func (l *Evacuator) sendMissing(ctx context.Context, stage string, c peerpb.CustodyClient, seal *peerpb.SealRequest, parts []tenantBlocks, missing [][]byte) error {
	want := map[ulid.ULID]bool{}
	for _, m := range missing {
		if id, err := blockID(m); err == nil {
			want[id] = true
		}
	}
	given := 0
	for _, p := range parts {
		for _, b := range p.blocks {
			if !want[b.ULID] {
				continue
			}
			if l.cfg.State().Member(l.cfg.Node).GetVersion() != l.memberVersion {
				return waitingError("for the next look at this node, which has changed")
			}
			given++
			l.setProgress(stage, "block %s of tenant %s, %d of %d", b.ULID, p.key.Tenant, given, len(want))
			if err := sendBlock(ctx, c, seal, p.key, b); err != nil {
				return fmt.Errorf("block %s of tenant %s: %w", b.ULID, p.key.Tenant, plainError(err))
			}
		}
	}
	return nil
}

// sendBlock sends one block, without the bytes that the custodian says it has already.
func sendBlock(ctx context.Context, c peerpb.CustodyClient, seal *peerpb.SealRequest, key tsdb.Key, b blockdir.Block) error {
	offer := &peerpb.BlockOffer{
		Store: seal.GetStore(), Custody: seal.GetCustody(), Tenant: key.Tenant, Incarnation: key.Incarnation, Block: b.ULID[:],
	}
	files, err := b.Files()
	if err != nil {
		return err
	}
	for _, f := range files {
		sum, err := b.Checksum(f)
		if err != nil {
			return err
		}
		offer.Files = append(offer.Files, &peerpb.BlockFile{Path: f.Path, Size: f.Size, Checksum: sum})
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watch := time.AfterFunc(idleTimeout, cancel)
	defer watch.Stop()
	stream, err := c.Hand(ctx)
	if err != nil {
		return err
	}
	s := &blockSender{stream: stream, progressed: func() { watch.Reset(idleTimeout) }}
	if err := stream.Send(&peerpb.HandRequest{Offer: offer}); err != nil {
		return s.remoteError(err)
	}
	first, err := stream.Recv()
	switch {
	case err != nil:
		return err
	case first.GetWhole():
		return nil
	case len(first.GetHave()) != len(files):
		return errors.New("the custodian answered for other files")
	}
	for i, f := range files {
		if err := s.sendFile(b, i, f, first.GetHave()[i]); err != nil {
			return err
		}
	}
	if err := stream.Send(&peerpb.HandRequest{End: true}); err != nil {
		return s.remoteError(err)
	}
	last, err := stream.Recv()
	if err == nil && !last.GetWhole() {
		err = errors.New("the custodian did not accept it")
	}
	return err
}

// blockSender sends the files of one block.
type blockSender struct {
	stream     peerpb.Custody_HandClient
	progressed func() // restarts the idle timeout
}

// sendFile sends a file from an offset on, piece by piece. An empty file is sent as one empty
// piece, so that it is created.
func (g *blockSender) sendFile(b blockdir.Block, i int, f blockdir.File, from int64) error {
	file, err := os.Open(filepath.Join(b.Dir, filepath.FromSlash(f.Path)))
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err := file.Seek(from, io.SeekStart); err != nil {
		return err
	}
	buf := make([]byte, pieceBytes)
	for at := from; at < f.Size || f.Size == 0 && at == 0; {
		n, err := io.ReadFull(file, buf[:min(pieceBytes, f.Size-at)])
		if err != nil && f.Size > 0 {
			return err
		}
		piece := &peerpb.BlockPiece{File: uint32(i), Offset: at, Data: buf[:n], Checksum: blockdir.Checksum(buf[:n])}
		if err := g.stream.Send(&peerpb.HandRequest{Piece: piece}); err != nil {
			return g.remoteError(err)
		}
		g.progressed()
		if at += int64(n); f.Size == 0 {
			return nil
		}
	}
	return nil
}

// remoteError is the error with which the custodian ended the stream. Send itself returns only
// io.EOF.
func (g *blockSender) remoteError(err error) error {
	if !errors.Is(err, io.EOF) {
		return err
	}
	if _, said := g.stream.Recv(); said != nil {
		return said
	}
	return err
}

// plainError formats a gRPC error without the words that gRPC adds.
func plainError(err error) error {
	if s, ok := status.FromError(err); ok && s != nil {
		return fmt.Errorf("%s: %s", s.Code(), s.Message())
	}
	return err
}
