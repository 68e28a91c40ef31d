package e2e

import (
	"strings"
	"testing"
	"time"
)

func TestATenantGetsMetadataOnlyForTheMetricsThatItsSenderWroteToIt(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 3)
		ofA, ofB := b.newTenantToken("a"), b.newTenantToken("b")
		b.writesWith(ofA, currentSample("queue"), currentSample("audits"))
		b.describesWith(ofA, "gauge queue secret of a")
		b.writesWith(ofB, currentSample("queue"), currentSample("orders_total"), currentSample("debug"))
		sender := b.newTenantToken("a", "--also", "b,c")
		b.seesMetadata(ofB, "")

		b.cli(0, "tenant", "set", "b", "--relabel", b.save("r.json", `[{"source_labels":["__name__","job"],"regex":"debug;x","action":"drop"},
			{"source_labels":["__name__"],"regex":"renamed","target_label":"__name__","replacement":"audits"}]`))
		b.describesWith(sender, "summary pause of b", "counter orders of c", "gauge audits of c", "gauge debug of c")
		b.writesWith(sender, currentSample("queue", "team", "b", "job", "x"), currentSample("pause_sum", "team", "b"),
			currentSample("debug", "team", "b", "job", "x"), currentSample("renamed", "team", "b"),
			currentSample("orders_total", "team", "c"), currentSample("audits", "team", "c"))
		b.seesMetadata(ofB, "", "summary pause of b")
		b.seesMetadata(ofA, "", "gauge queue secret of a")
		b.seesMetadata(b.newTenantToken("c"), "", "counter orders of c", "gauge audits of c")

		b.describesWith(ofB, "gauge \x00w\x00a\x00"+idOfToken(sender)+"\x00orders_total forged")
		b.seesMetadata(ofB, "", "summary pause of b")

		next := strings.TrimSpace(b.cli(0, "tenant", "token", "rotate", "a", idOfToken(sender)))
		b.cli(0, "tenant", "token", "revoke", "a", idOfToken(sender))
		time.Sleep(time.Second)
		b.writesWith(next, currentSample("pause_sum", "team", "b"))
		b.describesWith(next, "summary pause of b", "counter orders of c")
		b.seesMetadata(ofB, "", "summary pause of b")
		b.seesMetadata(ofA, "", "gauge queue secret of a")
	})
}
