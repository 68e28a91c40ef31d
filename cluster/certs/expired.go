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

// A node whose certificate expired while it was down renews it over the join protocol, the only
// protocol on the member port that accepts such a node.

// renewExpired requests a replacement for this node's expired certificate from each member in turn.
func (c *Keeper) renewExpired(ctx context.Context, csr []byte, creds *pki.Credentials) ([]byte, error) {
	failed := []error{fmt.Errorf("this node's certificate expired at %s", creds.Expires().UTC().Format(time.RFC3339))}
	for _, name := range c.signers() {
		address, ok := c.Members.AddressOf(name)
		if !ok {
			continue
		}
		answer, err := renewExpiredAt(ctx, address, creds, csr)
		if err == nil {
			err = c.saveRenewalCAs(answer, creds)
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

// saveRenewalCAs saves the CAs in a renewal response. They can be trusted because the sender presented
// a certificate from a CA that this node already trusts.
func (c *Keeper) saveRenewalCAs(answer *clusterpb.RenewLateResponse, creds *pki.Credentials) error {
	bundle, err := pki.ParseBundle(answer.GetCaCertificates())
	if err != nil {
		return err
	}
	if !bundle.Has(creds.CA()) {
		return errors.New("the CAs in the response do not include this node's current CA")
	}
	return c.Dir.SaveBundle(bundle)
}
