package cli

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/clusterstatus"
)

// render decodes a JSON response and returns the text that the command would print for it.
func render[A any](t *testing.T, text string, show func(stdio, A)) string {
	t.Helper()
	var a A
	require.NoError(t, json.Unmarshal([]byte(text), &a))
	var out bytes.Buffer
	show(stdio{&out, &out}, a)
	return out.String()
}

const member = `"state":"active","applied":41,"lag":0,"slots":4096,"series":120000,"version":"0.1.0"`

func TestStatusOutput(t *testing.T) {
	show := func(s stdio, st clusterstatus.Status) { s.status(nil, st) }
	healthy := `{"cluster":"prod","healthy":true,"failure_tolerance":1,"leader":"n1","revision":41,
		"raft":{"voters":3,"heard":3,"needed":2},"cluster_version":1,"spoken_version":1,
		"rings":[{"name":"default","replication_factor":3,"slots":4096}],"nodes":[
		{"name":"n1","address":"10.0.0.1:19391","zone":"a","role":"leader","last_contact_ms":0,"certificate_days":29,"raft_free_bytes":86973087744,"disk_free_bytes":86973087744,` + member + `},
		{"name":"n2","address":"10.0.0.2:19391","zone":"b","role":"voter","last_contact_ms":34,"clock_offset_ms":-3,"certificate_days":28,"raft_free_bytes":85899345920,"disk_free_bytes":85899345920,` + member + `}]}`
	require.Equal(t, strings.Join([]string{
		"CLUSTER prod  HEALTHY  failure tolerance 1  leader n1  revision 41",
		"NODE  ADDRESS         ZONE  STATE   ROLE    LAST CONTACT  APPLIED  LAG  SLOTS  SERIES  DISK FREE  VERSION",
		"n1    10.0.0.1:19391  a     active  leader  -             41       0    4096   120k    81 GiB     0.1.0",
		"n2    10.0.0.2:19391  b     active  voter   34 ms         41       0    4096   120k    80 GiB     0.1.0",
		"voters 3 of 3 heard, 2 needed · cluster version 1 · clocks within 3 ms · certificates valid for 28 days · 80 GiB free for the control state",
		"",
	}, "\n"), render(t, healthy, show))

	sick := `{"cluster":"prod","healthy":false,"failure_tolerance":0,"leader":"","revision":41,"local":true,"maintenance":true,
		"raft":{"voters":3,"heard":1,"needed":2},"cluster_version":1,"spoken_version":2,
		"problems":["no leader since 2026-11-22T15:00:00Z: 3 voters, 2 needed, 1 reachable; missing n2, n3"],
		"warnings":["n1: 12 MiB of disk left for the control state, 64 wanted: it refuses changes where it leads"],"nodes":[
		{"name":"n1","address":"10.0.0.1:19391","role":"voter","last_contact_ms":0,"certificate_days":-1,"raft_free_bytes":12582912,` + member + `},
		{"name":"n2","address":"10.0.0.2:19391","role":"voter","last_contact_ms":-1,"certificate_days":1,"repair":{"text":"n2 lacks samples of 14 minutes"},` + member + `}]}`
	require.Equal(t, strings.Join([]string{
		"CLUSTER prod  UNHEALTHY  failure tolerance 0  leader -  revision 41",
		"NODE  ADDRESS         ZONE  STATE   ROLE   LAST CONTACT  APPLIED  LAG  SLOTS  SERIES  DISK FREE  VERSION",
		"n1    10.0.0.1:19391  -     active  voter  0 ms          41       0    4096   120k    -          0.1.0",
		"n2    10.0.0.2:19391  -     active  voter  never         41       0    4096   120k    -          0.1.0",
		"voters 1 of 3 heard, 2 needed · cluster version 1 (2 when all nodes support it) · clocks within 0 ms · 12 MiB free for the control state · maintenance is on · no leader: showing this node's local view",
		"! no leader since 2026-11-22T15:00:00Z: 3 voters, 2 needed, 1 reachable; missing n2, n3",
		"* n1: 12 MiB of disk left for the control state, 64 wanted: it refuses changes where it leads",
		"n2 lacks samples of 14 minutes",
		"",
	}, "\n"), render(t, sick, show))
}

func TestVerifyOutput(t *testing.T) {
	require.Equal(t, strings.Join([]string{
		"CLUSTER prod  revision 41  3 checks, 2 failed",
		"CHECK   RESULT  DETAIL",
		"leader  ok      n1",
		"clocks  FAILED  n2 is 42s off the leader",
		"disks   FAILED  n3: 12 MiB left for the control state, 64 wanted",
		"next for clocks: chronyc tracking",
		"",
	}, "\n"), render(t, `{"cluster":"prod","revision":41,"checks":[{"check":"leader","ok":true,"detail":"n1"},
		{"check":"clocks","detail":"n2 is 42s off the leader","next":"chronyc tracking"},
		{"check":"disks","detail":"n3: 12 MiB left for the control state, 64 wanted"}]}`, stdio.checks))
}
