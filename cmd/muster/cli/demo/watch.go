package demo

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// watchInterval is how often the demo reads the cluster status.
const watchInterval = time.Second

// watcher turns consecutive views of the cluster into lines for the terminal.
type watcher struct {
	restart string            // command that starts the nodes again
	outlook string            // outlook of the last status
	down    map[string]bool   // nodes whose exit has been reported
	repairs map[string]string // last reported progress of each node that is missing samples
}

func newWatcher(first fleet.Status, restart string) *watcher {
	return &watcher{restart: restart, outlook: first.Outlook, down: map[string]bool{}, repairs: map[string]string{}}
}

// process returns a line if a node's process has exited since the last call.
func (w *watcher) process(name string, running bool) (lines []string) {
	if !running && !w.down[name] {
		lines = append(lines, fmt.Sprintf("%s is down. Start it again with: %s", name, w.restart))
	}
	w.down[name] = !running
	return lines
}

// status returns a line for each change in the cluster status since the last call.
func (w *watcher) status(st fleet.Status) (lines []string) {
	if st.Outlook != w.outlook {
		w.outlook, lines = st.Outlook, append(lines, st.Outlook)
	}
	for _, n := range st.Nodes {
		switch last, repairing := w.repairs[n.Name]; {
		case n.Repair == nil:
			// In an unhealthy cluster, the nodes that know of the missed samples may just be silent.
			if repairing && st.Healthy && !w.down[n.Name] {
				delete(w.repairs, n.Name)
				lines = append(lines, fmt.Sprintf("the repair of %s has ended: it has the samples that it missed", n.Name))
			}
		case w.down[n.Name] && n.Repair.State != "away": // the leader has not noticed the failure yet
		case n.Repair.Text != last:
			w.repairs[n.Name], lines = n.Repair.Text, append(lines, n.Repair.Text)
		}
	}
	return lines
}

// watch prints the changes of the cluster, and starts stopped nodes on request, until ctx ends.
func (d *demo) watch(ctx context.Context, first fleet.Status) {
	w, tick := newWatcher(first, restartCommand()), time.NewTicker(watchInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-d.cfg.Restart:
			d.restart(ctx)
		case <-tick.C:
		}
		for _, n := range d.fleet.Nodes {
			d.report(w.process(n.Name, n.Running())...)
		}
		if st, err := d.status(ctx); err == nil { // an error means that no node responds, or that one has just failed
			d.report(w.status(st)...)
		}
	}
}

// restartCommand returns the shell command that makes the demo start its stopped nodes. The demo
// starts them itself, so that it can also stop them when it ends.
func restartCommand() string { return fmt.Sprintf("kill -USR1 %d", os.Getpid()) }

// restart starts the nodes that are not running.
func (d *demo) restart(ctx context.Context) {
	stopped := 0
	for _, n := range d.fleet.Nodes {
		if n.Running() {
			continue
		}
		stopped++
		if err := n.Start(ctx); err != nil {
			d.report(fmt.Sprintf("%v; see %s", err, n.LogFile()))
			continue
		}
		d.report(fmt.Sprintf("%s is running again, as process %d", n.Name, n.PID()))
	}
	if stopped == 0 {
		d.report("all nodes are running already")
	}
}

// status returns the cluster status from a node that responds.
func (d *demo) status(ctx context.Context) (fleet.Status, error) {
	n, err := d.responding.node(ctx)
	if err != nil {
		return fleet.Status{}, err
	}
	return n.Status(ctx)
}

// report prints lines about events, with the time.
func (d *demo) report(lines ...string) {
	for _, line := range lines {
		d.printf("%s  %s\n", time.Now().Format(time.TimeOnly), line)
	}
}

// printf writes to the demo's output. It is safe for concurrent use.
func (d *demo) printf(format string, args ...any) {
	d.printing.Lock()
	defer d.printing.Unlock()
	fmt.Fprintf(d.cfg.Out, format, args...)
}
