package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// A workbench is a node of --sizes.
type workbench struct {
	fleet   *fleet.Fleet
	node    *fleet.Node
	dir     string
	tenants int
}

func (w *workbench) tenant() string { return fmt.Sprint("t", w.tenants) }

func (w *workbench) newTenant(ctx context.Context) error {
	w.tenants++
	_, err := w.node.CLI(ctx, "tenant", "create", w.tenant())
	return err
}

// cpuOf returns the CPU time that a running process and the finished commands need for some work.
func cpuOf(pid int, work func() error) (time.Duration, error) {
	total := func() (time.Duration, error) {
		var commands syscall.Rusage
		usage, err := fleet.UsageOf(pid)
		err = cmp.Or(err, syscall.Getrusage(syscall.RUSAGE_CHILDREN, &commands))
		return usage.CPU() + time.Duration(commands.Utime.Nano()+commands.Stime.Nano()), err
	}
	before, err := total()
	if err != nil {
		return 0, err
	}
	if err := work(); err != nil {
		return 0, err
	}
	after, err := total()
	return after - before, err
}

func (w *workbench) command(ctx context.Context, args ...string) (time.Duration, error) {
	return cpuOf(w.node.PID(), func() error {
		_, err := w.node.CLI(ctx, args...)
		return err
	})
}

// sendAll sends one request for each body.
func sendAll(ctx context.Context, method, url, tenant string, bodies [][]byte) error {
	for _, body := range bodies {
		a, err := fleet.Ask(ctx, client, method, url, map[string]string{"THANOS-TENANT": tenant}, body)
		if err != nil {
			return err
		}
		if a.Status/100 != 2 {
			return fmt.Errorf("%s: %d %.300s", url, a.Status, a.Body)
		}
	}
	return nil
}

// trigger starts an action of VictoriaMetrics.
func trigger(ctx context.Context, url string) error {
	return sendAll(ctx, http.MethodPost, url, "", [][]byte{nil})
}

const textPath = "/api/v1/import/prometheus"

func (w *workbench) send(ctx context.Context, method, path string, bodies [][]byte) (time.Duration, error) {
	return cpuOf(w.node.PID(), func() error { return sendAll(ctx, method, "http://"+w.node.Write+path, w.tenant(), bodies) })
}

// historyStart is the time of the first imported sample.
func historyStart() time.Time { return time.Now().Add(-10 * 24 * time.Hour).Truncate(48 * time.Hour) }

// appendLine appends a line of VictoriaMetrics' export, with a rising counter.
func appendLine(to []byte, metric string, start time.Time, step time.Duration, samples int) []byte {
	to = fmt.Appendf(to, `{"metric":{%s},"values":[`, metric)
	for i := range samples {
		to = append(strconv.AppendInt(to, int64(i*7+i%5), 10), ',')
	}
	to = append(to[:len(to)-1], `],"timestamps":[`...)
	for i := range samples {
		to = append(strconv.AppendInt(to, start.Add(time.Duration(i)*step).UnixMilli(), 10), ',')
	}
	return append(to[:len(to)-1], "]}\n"...)
}

func (w *workbench) importLines(ctx context.Context, lines []byte, flags ...string) (time.Duration, error) {
	file := filepath.Join(w.dir, "vm.jsonl")
	if err := cmp.Or(w.newTenant(ctx), os.WriteFile(file, lines, 0o600)); err != nil {
		return 0, err
	}
	return w.command(ctx, append([]string{"bucket", "import", "--tenant", w.tenant(), file}, flags...)...)
}

func (w *workbench) importDense(ctx context.Context, series int) (time.Duration, error) {
	var lines []byte
	for i := range series {
		lines = appendLine(lines, fmt.Sprintf(`"__name__":"m","service":"s%d"`, i), historyStart(), 30*time.Second, 720)
	}
	return w.importLines(ctx, lines)
}

func (w *workbench) importMerged(ctx context.Context, pods int) (time.Duration, error) {
	var lines []byte
	for i := range pods {
		lines = appendLine(lines, fmt.Sprintf(`"__name__":"m","pod":"p%d"`, i*7919%100_003), historyStart().Add(time.Duration(i)*8*time.Second), 300*time.Millisecond, 20)
	}
	return w.importLines(ctx, lines, "--relabel", "[{action: labeldrop, regex: pod}]")
}

// sparseYear has ten series with a sample every hour.
func sparseYear() (lines []byte) {
	const hours = 365 * 24
	for i := range 10 {
		lines = appendLine(lines, fmt.Sprintf(`"__name__":"m","sensor":"s%d"`, i), time.Now().Add(-hours*time.Hour).Truncate(time.Hour), time.Hour, hours)
	}
	return lines
}

func (w *workbench) importSparse(ctx context.Context) (time.Duration, error) {
	return w.importLines(ctx, sparseYear())
}

func (w *workbench) export(ctx context.Context, series int) (time.Duration, error) {
	if _, err := w.importDense(ctx, series); err != nil {
		return 0, err
	}
	return w.command(ctx, "tenant", "export", w.tenant(), filepath.Join(w.dir, "export-"+w.tenant()))
}

func (w *workbench) backfill(ctx context.Context, series int, rules []byte) (time.Duration, error) {
	file := filepath.Join(w.dir, "rules.yml")
	_, err := w.importDense(ctx, series)
	if err := cmp.Or(err, os.WriteFile(file, fmt.Appendf(nil, "groups: [{name: g, rules: [%s]}]", rules), 0o600)); err != nil {
		return 0, err
	}
	if _, err := w.node.CLI(ctx, "rules", "apply", "--tenant", w.tenant(), file); err != nil {
		return 0, err
	}
	start := historyStart().Unix()
	return w.command(ctx, "rules", "backfill", "--tenant", w.tenant(), "--start", fmt.Sprint(start), "--end", fmt.Sprint(start+6*60*60))
}

func (w *workbench) backfillSeries(ctx context.Context, series int) (time.Duration, error) {
	return w.backfill(ctx, series, []byte(`{record: "m:rate5m", expr: "rate(m[5m])"}`))
}

func (w *workbench) backfillNamesakes(ctx context.Context, n int) (time.Duration, error) {
	var rules []byte
	for i := range n {
		rules = fmt.Appendf(rules, `{record: "service:m:sum", expr: 'sum by (service) (m{service="s%d"})'},`, i)
	}
	return w.backfill(ctx, n, rules)
}

// scrapeLines returns one request for each scrape of some series, which end now.
func scrapeLines(lines, series int) (bodies [][]byte) {
	start := time.Now().Add(-time.Duration(lines/series) * time.Second)
	for scrape := range lines / series {
		var body []byte
		for i := range series {
			body = fmt.Appendf(body, "node_cpu_seconds_total{cpu=\"%d\",instance=\"host-%d.example.org:9100\",job=\"node\",mode=\"idle\"} %d.25 %d\n",
				i%16, i/16, 12345+scrape, start.Add(time.Duration(scrape)*time.Second).UnixMilli())
		}
		bodies = append(bodies, body)
	}
	return bodies
}

const textSeries = 10_000

func (w *workbench) text(ctx context.Context, lines int) (time.Duration, error) {
	if err := w.newTenant(ctx); err != nil {
		return 0, err
	}
	return w.send(ctx, http.MethodPost, textPath, scrapeLines(lines, textSeries))
}

func (w *workbench) federate(ctx context.Context, series int) (time.Duration, error) {
	if err := w.newTenant(ctx); err != nil {
		return 0, err
	}
	if _, err := w.send(ctx, http.MethodPost, textPath, scrapeLines(series, series)); err != nil {
		return 0, err
	}
	return w.send(ctx, http.MethodGet, "/federate?match[]=node_cpu_seconds_total", make([][]byte, 10))
}

// deliverLate writes a current sample and then 20 hours of the same series, and repeats those in one request.
func (w *workbench) deliverLate(ctx context.Context, samples int) (first, repeat time.Duration, _ error) {
	if err := w.newTenant(ctx); err != nil {
		return 0, 0, err
	}
	const requests, length = 10, 20 * time.Hour
	start := time.Now().Add(-length - time.Minute)
	bodies := make([][]byte, requests)
	for i := range samples {
		to := &bodies[i*requests/samples]
		*to = fmt.Appendf(*to, "v %d %d\n", i, start.Add(length/time.Duration(samples)*time.Duration(i)).UnixMilli())
	}
	_, currentErr := w.send(ctx, http.MethodPost, textPath, [][]byte{[]byte("v 1\n")})
	first, firstErr := w.send(ctx, http.MethodPost, textPath, bodies)
	repeat, err := w.send(ctx, http.MethodPost, textPath, [][]byte{bytes.Join(bodies, nil)})
	return first, repeat, cmp.Or(currentErr, firstErr, err)
}

func (w *workbench) writeLate(ctx context.Context, samples int) (time.Duration, error) {
	first, _, err := w.deliverLate(ctx, samples)
	return first, err
}

func (w *workbench) repeatLate(ctx context.Context, samples int) (time.Duration, error) {
	_, repeat, err := w.deliverLate(ctx, samples)
	return repeat, err
}

// A victoriaBench starts an empty single VictoriaMetrics for each piece of work.
type victoriaBench struct{ binary, dir string }

// send returns the CPU time until the requests' samples are searchable.
func (v *victoriaBench) send(ctx context.Context, path string, bodies [][]byte) (time.Duration, error) {
	data, err := os.MkdirTemp(v.dir, "victoria")
	if err != nil {
		return 0, err
	}
	free, err := freeAddresses(ctx, 1)
	if err != nil {
		return 0, err
	}
	var p peer
	defer p.stop()
	url := "http://" + free[0]
	cmd := exec.CommandContext(ctx, v.binary, "-storageDataPath="+data, "-retentionPeriod=2y", "-httpListenAddr="+free[0])
	if err := p.launch(ctx, cmd, url+"/health"); err != nil {
		return 0, err
	}
	return cpuOf(p.pids[0], func() error {
		return cmp.Or(sendAll(ctx, http.MethodPost, url+path, "", bodies), trigger(ctx, url+"/internal/force_flush"))
	})
}

func (v *victoriaBench) importSparse(ctx context.Context) (time.Duration, error) {
	return v.send(ctx, "/api/v1/import", [][]byte{sparseYear()})
}

func (v *victoriaBench) text(ctx context.Context, lines int) (time.Duration, error) {
	return v.send(ctx, textPath, scrapeLines(lines, textSeries))
}
