package cli

import (
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/redact"
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/cmd/muster/server/logging"
	"github.com/muster-metrics/muster/ship/bucket"
)

// logFlushTimeout is how long a stopped node waits for its queued log lines to be written.
const logFlushTimeout = 2 * time.Second

// runServer runs a node, connected to this process's stderr and signals.
func runServer(c *cli.Context, std stdio) (err error) {
	// The log queue gets its own display.Terminal writer, because the queue's goroutine may outlive
	// this function.
	queue, throttle := logging.NewQueue(&display.Terminal{To: display.Raw(std.err)}), new(logging.Throttle)
	defer func() {
		if !queue.Close(logFlushTimeout) && err != nil {
			err = exitError{code: exitFailed} // exit without printing the error: stderr is stalled, so printing would block the exit and any restart
		}
	}()
	reload, stop := handleSignals(queue)
	defer stop()
	handler, err := logHandler(c, queue)
	if err != nil {
		return usageError(err)
	}
	cfg, err := ServerConfig(c, slog.New(throttle.Handler(handler)))
	if err != nil {
		return usageError(err)
	}
	for _, line := range slices.Concat(ignoredFlags(c), cfg.Tracing.Warnings(), bucket.ConfigWarnings(cfg.Bucket)) {
		cfg.Log.Warn("part of the configuration is ignored", "reason", line)
	}
	for _, line := range durationWarnings(c) {
		cfg.Log.Warn("a duration may be misread", "reason", line)
	}
	if err := usertext.CheckPasted(cfg.Bucket); err != nil {
		cfg.Log.Warn("the bucket configuration may be misread", "source", cfg.BucketSource, "err", err)
	}
	cfg.Reload, cfg.Collectors = reload, []prometheus.Collector{droppedLines("stalled", queue.Dropped), droppedLines("repeated", throttle.Suppressed)}
	slog.SetDefault(cfg.Log) // libraries that use the default logger then write to the node's log
	if c.String("data-dir") == "" {
		logDataDir(cfg.Log, systemDataDir, localDataDir)
	}
	return lockFailure(server.Run(c.Context, cfg))
}

// handleSignals catches the signals other than SIGTERM and SIGINT that would terminate the process.
// SIGHUP is delivered on the returned channel to trigger a configuration reload, and SIGQUIT writes
// all goroutine stacks.
func handleSignals(stacks io.Writer) (reload <-chan os.Signal, stop func()) {
	hangup, quit, pipe := make(chan os.Signal, 1), make(chan os.Signal, 1), make(chan os.Signal, 1)
	signal.Notify(hangup, syscall.SIGHUP)
	signal.Notify(quit, syscall.SIGQUIT)
	signal.Notify(pipe, syscall.SIGPIPE) // makes a write to a closed stderr return an error instead of killing the process
	var dumps sync.WaitGroup
	dumps.Go(func() {
		for range quit {
			_ = pprof.Lookup("goroutine").WriteTo(stacks, 1)
		}
	})
	return hangup, func() { // SIGHUP and SIGPIPE remain caught while the log is flushed
		signal.Stop(quit)
		close(quit)
		dumps.Wait()
	}
}

func logHandler(c *cli.Context, to io.Writer) (slog.Handler, error) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(c.String("log.level"))); err != nil {
		return nil, fmt.Errorf("--log.level %q: want debug, info, warn or error", c.String("log.level"))
	}
	opts := &slog.HandlerOptions{Level: level, ReplaceAttr: cleanLogField}
	switch c.String("log.format") {
	case "logfmt":
		return slog.NewTextHandler(to, opts), nil
	case "json":
		return slog.NewJSONHandler(to, opts), nil
	default:
		return nil, fmt.Errorf("--log.format %q: want logfmt or json", c.String("log.format"))
	}
}

// cleanLogField shortens a log message or field, and removes the secrets that a library or a file's name has brought in.
func cleanLogField(groups []string, a slog.Attr) slog.Attr {
	a = logging.Truncate(groups, a)
	if kind := a.Value.Kind(); kind == slog.KindString || kind == slog.KindAny {
		text := a.Value.String()
		if clean := redact.Text(text); clean != text {
			a = slog.String(a.Key, clean)
		}
	}
	return a
}

func droppedLines(reason string, count func() uint64) prometheus.Collector {
	return prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "muster_log_lines_dropped_total", ConstLabels: prometheus.Labels{"reason": reason},
		Help: "Log lines dropped because the log output stalled or the message was repeated too often.",
	}, func() float64 { return float64(count()) })
}

// grpcErrors forwards gRPC's internal error log to the node's logger. By default gRPC writes
// directly to stderr, which can block.
type grpcErrors struct{}

func (grpcErrors) Write(line []byte) (int, error) {
	slog.Error("gRPC error", "err", strings.TrimSpace(string(line)))
	return len(line), nil
}
