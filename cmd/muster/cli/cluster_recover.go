package cli

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/entry"
)

func clusterRecover(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "recover",
		Usage: "recover the cluster from this node's control state after permanently losing most voters",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "plan", Usage: "show what remains and what would be lost; changes nothing"},
			dryRunFlag(), // --dry-run is equivalent to --plan
			&cli.BoolFlag{Name: "as-sole-voter", Usage: "make this node the only voter; other nodes must rejoin"},
			&cli.StringFlag{Name: "confirm", Usage: "cluster name, as confirmation"},
		},
		Action: func(c *cli.Context) error {
			plan := c.Bool("plan") || c.Bool("dry-run")
			switch {
			case plan == c.Bool("as-sole-voter") && !c.Bool("dry-run"):
				return usageError(errors.New("muster cluster recover needs --plan first, then --as-sole-voter --confirm NAME"))
			case !plan && c.String("confirm") == "":
				return usageError(errors.New("--as-sole-voter needs --confirm NAME, where NAME is the cluster name shown by --plan"))
			}
			r := request{
				method: http.MethodPost, path: "/api/v1/cluster/recover", dryRun: plan,
				body: map[string]any{"as_sole_voter": c.Bool("as-sole-voter"), "confirm": c.String("confirm")},
			}
			return sendRecovery(c, std, r)
		},
	}
}

// sendRecovery prints the plan or the result of a recovery, and warns if it replaces the CA.
func sendRecovery(c *cli.Context, std stdio, r request) error {
	raw, err := sendRequest(c, r)
	if err != nil {
		return err
	}
	var answer admin.Recovery
	if err := decode(raw, &answer); err != nil {
		return err
	}
	plansNewCA := answer.Plan != nil && answer.Plan.NewCA && answer.Plan.Refusal == ""
	if plansNewCA || (answer.Recovered != nil && answer.Recovered.NewCA) {
		defer warn(c, newCAWarning)
	}
	return printResponse(c, std, raw, func(a admin.Recovery) {
		if a.Plan != nil {
			std.recoveryPlan(a.Plan)
		} else {
			std.recovered(a.Recovered)
		}
	})
}

// recoveryPlan prints how recent each node's control state is, what a recovery from this node would
// lose, and the command that performs the recovery.
func (s stdio) recoveryPlan(p *entry.RecoveryPlan) {
	rows := make([][]string, 0, len(p.Members))
	var unreachable []string
	for _, m := range p.Members {
		state, end, revision, incarnation := "answers", fmt.Sprintf("%d / %d", m.LastTerm, m.LastIndex), fmt.Sprint(m.Revision), fmt.Sprint(m.Incarnation)
		if !m.Answers {
			state, end, revision, incarnation = "unreachable", "-", "-", "-"
			unreachable = append(unreachable, m.Node)
		}
		role, note := "non-voter", ""
		if m.Voter {
			role = "voter"
		}
		switch {
		case m.Here && p.Refusal == "":
			note = "<- would become the only voter"
		case m.Here:
			note = "<- this node"
		case m.Node == p.Newest:
			note = "<- newest control state"
		}
		rows = append(rows, []string{m.Node, dash(m.Address), role, state, end, revision, incarnation, note})
	}
	s.table([]string{"NODE", "ADDRESS", "ROLE", "STATE", "LAST TERM/INDEX", "REVISION", "INCARNATION", "NOTE"}, rows)
	for _, m := range p.Members {
		if m.Why != "" {
			s.printf("%s is %s\n", m.Node, m.Why)
		}
		if m.WentBack != "" {
			s.printf("%s has no vote: %s\n", m.Node, m.WentBack)
		}
	}
	s.printf("possible loss: %s\n", p.Loss)
	if p.Refusal != "" {
		s.printf("refused: %s\n", p.Refusal)
		return
	}
	if len(unreachable) > 0 {
		s.printf("Make sure that %s are shut down and stay down: together they could still elect a leader.\n", strings.Join(unreachable, ", "))
		s.printf("A node that returns is refused (incarnation %d) until it rejoins. Its samples are kept.\n", p.Incarnation)
	}
	if p.NewCA {
		s.printf("%s does not have the CA key, which only voters hold, so the cluster gets a new CA. Recreate operator tokens and reader certificates afterwards.\n", p.Node)
	}
	s.printf("next: muster cluster recover --as-sole-voter --confirm %s\n", p.Cluster)
}

func (s stdio) recovered(r *entry.RecoverResult) {
	s.printf("%s is the only voter of %s, incarnation %d, at revision %d. Its previous control state is kept in %s.\n", r.Node, r.Cluster, r.Incarnation, r.Revision, r.Backup)
	if len(r.Rejoin) == 0 {
		return
	}
	s.printf("Writes fail with 503 if their quorum needs %s. Rejoin these nodes, each with its own token:\n", strings.Join(r.Rejoin, ", "))
	s.printf("  %s$ muster token create --role node\n", r.Node)
	for _, n := range r.Rejoin {
		s.printf("  %s$ muster cluster join --reset-control-state --token T HOST:PORT of %s\n", n, r.Node)
	}
	s.printf("If a node is permanently lost, remove it: muster cluster remove NODE --force\n")
}

func clusterForgetFounder(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "forget-founder",
		Usage: "stop waiting for a permanently lost node that was chosen to create the cluster",
		Flags: []cli.Flag{dryRunFlag()}, // this command has no --if-version flag, because no object has a version before the cluster exists
		Action: func(c *cli.Context) error {
			r := request{method: http.MethodDelete, path: "/api/v1/cluster/founder", dryRun: c.Bool("dry-run")}
			return sendAndPrint(c, std, r, func(a admin.FormerFounder) {
				if a.DryRun {
					std.printf("dry run, nothing was changed; this node is waiting for %s at %s\n", a.Founder, a.Address)
					return
				}
				std.printf("This node is no longer waiting for %s at %s. Its log and `muster cluster status` show what it does next.\n", a.Founder, a.Address)
			})
		},
	}
}
