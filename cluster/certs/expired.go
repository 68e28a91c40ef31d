package certs

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A node that was away while its certificate ran out gets a new one over the join
// protocol: the member door accepts its old certificate nowhere else.

// renewExpired asks one member after the other for a new certificate in the place of this
// node's, which has run out.
func (c *Keeper) renewExpired(ctx context.Context, csr []byte, creds *pki.Credentials) ([]byte, error) {
	failed := []error{fmt.Errorf("this node's certificate has run out at %s", creds.Expires().UTC().Format(time.RFC3339))}
	for _, name := range c.signers() {
		address, ok := c.Members.AddressOf(name)
		if !ok {
			continue
		}
		answer, err := renewExpiredAt(ctx, address, creds, csr)
		if err == nil {
			err = c.trustAnswer(answer, creds)
		}
		if err == nil {
			return answer.GetCertificates(), nil
		}
		failed = append(failed, fmt.Errorf("%s: %w", name, err))
	}
	return nil, errors.Join(failed...)
}

func renewExpiredAt(ctx context.Context, address string, creds *pki.Credentials, csr []byte) (*clusterpb.RenewLateResponse, error) {
	conn, err := door.JoinClient(ctx, address, creds.CA())
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	answer, err := clusterpb.NewJoinClient(conn).RenewLate(ctx, &clusterpb.RenewLateRequest{Csr: csr, Certificate: creds.Chain()})
	if err == nil && answer.GetRefusal() != nil {
		err = &state.RefusedError{Refusal: answer.GetRefusal()}
	}
	return answer, err
}

// trustAnswer saves the CAs that came with a renewed certificate. They can be trusted: the
// member that sent them has shown a certificate of the CA that this node trusts already.
func (c *Keeper) trustAnswer(answer *clusterpb.RenewLateResponse, creds *pki.Credentials) error {
	bundle, err := pki.ParseBundle(answer.GetCaCertificates())
	if err != nil {
		return err
	}
	if !bundle.Has(creds.CA()) {
		return errors.New("it answered with CAs that do not include its own")
	}
	return c.Dir.SaveBundle(bundle)
}
