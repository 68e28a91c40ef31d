package cli

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cmd/muster/cli/display"
	"github.com/muster-metrics/muster/cmd/muster/cli/remote"
	"github.com/muster-metrics/muster/cmd/muster/cli/rulebackfill"
	"github.com/muster-metrics/muster/ship/shell"
)

func (b *backfillRun) failure(err error) error {
	expired, isExpired := errors.AsType[*rulebackfill.ExpiredError](err)
	if isExpired && expired.Step != 0 {
		return b.formerStepFailure(expired.Step)
	}
	refused, isRefused := errors.AsType[*rulebackfill.RefusedError](err)
	f := failureOf(err)
	f.Text = "nothing was imported: " + f.Text
	switch {
	case isExpired:
		f.Code = exitConflict
		f.Next = cmp.Or(b.advise(expired.Alternatives...), "no time of the range can be computed: let the tenant keep these samples longer, and import them again")
	case isRefused && len(refused.Others) > 0:
		f.Next = "change the rule, or " + b.advise(rulebackfill.Alternative{Rules: refused.Others})
	case isRefused:
		f.Next = "change the rule, or select other rules with --rule"
	case errors.As(err, new(*remote.IncompleteError)):
		f.Next = "repeat the command once `muster cluster status` is healthy, or leave these times out with --start and --end"
	default:
		f.Next = cmp.Or(f.Next, "repeat the command")
	}
	return f
}

// advise returns the commands for other backfills, or "".
func (b *backfillRun) advise(alternatives ...rulebackfill.Alternative) string {
	var texts []string
	for _, a := range alternatives {
		start, names, text := b.c.String("start"), listOf(b.c, "rule"), "start later"
		if !a.Start.IsZero() {
			start = remote.TimeText(a.Start.UnixMilli())
		}
		if a.Rules != nil {
			names = a.Rules
			text = "compute fewer rules"
		}
		command := b.command(start, b.c.String("end"), names)
		if b.DryRun {
			command += " --dry-run"
		}
		texts = append(texts, text+" with `"+command+"`")
	}
	return strings.Join(texts, ", or ")
}

// command returns a backfill of the same tenant. end and names may be empty.
func (b *backfillRun) command(start, end string, names []string) string {
	text := "muster rules backfill --start " + shell.Word(start)
	if end != "" {
		text += " --end " + shell.Word(end)
	}
	if len(names) > 0 {
		text += " --rule " + shell.Word(strings.Join(names, ","))
	}
	return onSameNode(b.c, text+" --tenant "+shell.Word(b.Tenant))
}

func (b *backfillRun) print() error {
	b.reportDeletions()
	var rows [][]string
	var ends []string
	for _, r := range b.Rules {
		rows = append(rows, []string{r.Rule, fmt.Sprint(r.Filled), fmt.Sprint(r.Present), fmt.Sprint(r.Empty), fmt.Sprint(r.Failed), fmt.Sprint(r.Samples), fmt.Sprint(r.Different.Count)})
		b.reportEvaluations(r)
		b.reportComparison(r)
		end := fmt.Sprintf("group %q in namespace %q stops at %s: %s\n", r.Group, r.Namespace, remote.TimeText(r.EndMs), r.EndReason)
		if r.EndReason != "" && !slices.Contains(ends, end) {
			ends = append(ends, end)
			b.notef("%s", end)
		}
	}
	if wantsJSON(b.c) {
		return b.std.json(b)
	}
	b.std.table([]string{"RULE", "FILLED TIMES", "PRESENT", "EMPTY", "FAILED", "NEW SAMPLES", "DIFFERENT VALUES"}, rows)
	switch {
	case len(b.missing) > 0:
		b.printText()
	case slices.ContainsFunc(b.Rules, func(r rulebackfill.Outcome) bool { return r.Conflicts.Count+r.Outdated.Count > 0 }):
		b.std.printf("nothing was imported, but existing results disagree with their rules\n")
	default:
		b.std.printf("no result is missing, so nothing was imported\n")
	}
	return nil
}

func (b *backfillRun) reportEvaluations(r rulebackfill.Outcome) {
	switch {
	case r.Failed > 0:
		b.warn(fmt.Sprintf("rule %q has failed at %d times, which have no results; the first is %s", r.Rule, r.Failed, r.Error))
	case r.Filled+r.Present+r.Empty == 0:
		b.warn(fmt.Sprintf("rule %q has no evaluation time between --start and %s", r.Rule, remote.TimeText(r.EndMs)))
	case r.Filled+r.Present == 0:
		b.warn(fmt.Sprintf("rule %q has no result at any time: check its expression and the range", r.Rule))
	}
}

func (b *backfillRun) reportComparison(r rulebackfill.Outcome) {
	during := func(f rulebackfill.Finding) string {
		return fmt.Sprintf("from %s to %s", remote.TimeText(f.StartMs), remote.TimeText(f.EndMs))
	}
	if f := r.Conflicts; f.Count > 0 {
		b.warn(fmt.Sprintf("rule %q lacks series at %s %s, which were not added, because sums would double: these times have series that its expression does not yield, such as %s. %s",
			r.Rule, display.Plural(int(f.Count), "time"), during(f), f.Example, b.replacementAdvice(r, f)))
	}
	if f := r.Outdated; f.Count > 0 {
		b.warn(fmt.Sprintf("rule %q has %s %s: its expression now gives other results, as for %s. %s",
			r.Rule, display.Plural(int(f.Count), "outdated value"), during(f), f.Example, b.replacementAdvice(r, f)))
	} else if f := r.Different; f.Count > 0 {
		b.notef("rule %q has %s %s, as is normal after late samples\n", r.Rule, display.Plural(int(f.Count), "different value"), during(f))
	}
	if r.Unchecked > 0 {
		b.notef("rule %q was not compared at %s with results, because its expression finds no input or fails\n", r.Rule, display.Plural(r.Unchecked, "time"))
	}
}

func (b *backfillRun) replacementAdvice(r rulebackfill.Outcome, f rulebackfill.Finding) string {
	replaced := r.ReplacementOf(f)
	if replaced.Start.IsZero() {
		return "Do not delete the results: their inputs are missing, or may expire before a deletion is erased. " + b.undoAdvice()
	}
	start, end := remote.TimeText(replaced.Start.UnixMilli()), remote.TimeText(min(replaced.End.UnixMilli(), b.listing.ListedMs))
	command := func(verb, args string) string {
		return onSameNode(b.c, strings.TrimSpace("muster "+verb+" --tenant "+shell.Word(b.Tenant)+" "+args))
	}
	// The deletion also removes the results of other rules of the name, which may have earlier timestamps.
	again := b.command(start, remote.TimeText(replaced.End.Add(replaced.Interval).UnixMilli()), []string{r.Rule})
	text := fmt.Sprintf("If the tenant still has all inputs, and no sender writes these series, replace the results: run `%s`; once `%s` shows it as erased, run `%s` and `%s`. ",
		command("series delete", fmt.Sprintf("--start %s --end %s %s", start, end, shell.Word(replaced.Selector))),
		command("series deletions", ""), command("series forget", "NUMBER"), again)
	if replaced.IsPartial {
		text += "That covers only a part of the range, because the inputs of other results are missing or expire soon. "
	}
	return text + b.undoAdvice()
}

func (b *backfillRun) undoAdvice() string {
	return "If a recent backfill wrote them, it is faster to undo its import and to repeat it: see `" +
		onSameNode(b.c, "muster bucket imports --tenant "+shell.Word(b.Tenant)) + "`"
}
