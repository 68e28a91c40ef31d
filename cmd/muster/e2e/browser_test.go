//go:build integration

package e2e

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	chrome "github.com/chromedp/cdproto/browser"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// browser is a headless Chromium window that a test operates like a user. Elements are identified
// by their data-test attribute. The test fails on any error in the browser's console and on any
// request to another host.
type browser struct {
	t      *testing.T
	window context.Context
	host   string
	prefix string // the path under which a proxy serves the console
	open   bool   // whether the page has been loaded

	mu    sync.Mutex
	wrong []string
}

// browse opens a URL of the web console in a new browser.
func browse(t *testing.T, address string) *browser {
	t.Helper()
	program := testkit.Program(t, "chromium")
	if out, err := exec.Command(program, "--version").CombinedOutput(); err != nil {
		testkit.Missing(t, fmt.Sprintf("a chromium that starts: %v: %s", err, out))
	}
	at, err := url.Parse(address)
	require.NoError(t, err)
	b := &browser{t: t, host: at.Host}
	opts := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(program), chromedp.DisableGPU, chromedp.IgnoreCertErrors,
		chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true), chromedp.WindowSize(1280, 900),
		chromedp.WSURLReadTimeout(testkit.Patience))
	if os.Geteuid() == 0 { // Chromium's sandbox does not start as root
		opts = append(opts, chromedp.NoSandbox)
	}
	end := b.start(opts)
	t.Cleanup(func() {
		if t.Failed() && b.open {
			b.explain()
		}
		end()
		b.mu.Lock()
		defer b.mu.Unlock()
		for _, what := range b.wrong {
			t.Error(what)
		}
	})
	require.NoError(t, chromedp.Do(b.window, chromedp.Navigate(address)))
	b.open = true
	return b
}

// start starts Chromium. It tries again, because Chromium occasionally crashes while it starts.
func (b *browser) start(opts []chromedp.ExecAllocatorOption) (end func()) {
	const attempts = 3
	for attempt := 1; ; attempt++ {
		allocator, endBrowser := chromedp.NewExecAllocator(context.Background(), opts...)
		window, endWindow := chromedp.NewContext(allocator, chromedp.WithListener(b.listen))
		end = func() {
			endWindow()
			endBrowser()
		}
		err := chromedp.Do(window)
		if err == nil {
			b.window = window
			return end
		}
		end()
		require.Less(b.t, attempt, attempts, "start Chromium: %v", err)
		b.t.Logf("Chromium did not start: %v", err)
	}
}

// listen records the browser events that fail the test.
func (b *browser) listen(event any) {
	what := ""
	switch e := event.(type) {
	case *network.EventRequestWillBeSent:
		if at, err := url.Parse(e.Request.URL); err != nil || strings.HasPrefix(at.Scheme, "http") && at.Host != b.host {
			what = "the page asks another host: " + e.Request.URL
		}
	case *runtime.EventExceptionThrown:
		what = fmt.Sprintf("the page throws: %s %+v", e.ExceptionDetails.Text, e.ExceptionDetails.Exception)
	case *runtime.EventConsoleAPICalled:
		if e.Type == runtime.ConsoleAPICalledTypeError || e.Type == runtime.ConsoleAPICalledTypeAssert {
			what = fmt.Sprintf("the page reports: %+v", e.Args)
		}
	case *log.EventEntryAdded:
		// The browser logs every HTTP error response, including API errors that the page expects.
		expected := e.Entry.Source == log.EntrySourceNetwork && strings.Contains(e.Entry.URL, "/api/")
		if e.Entry.Level == log.EntryLevelError && !expected {
			what = "the browser reports: " + e.Entry.Text + " " + e.Entry.URL
		}
	}
	if what != "" {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.wrong = append(b.wrong, what)
	}
}

// explain logs the text of the page, and optionally saves a screenshot, after a test failure.
func (b *browser) explain() {
	ctx, cancel := context.WithTimeout(b.window, 10*time.Second)
	defer cancel()
	text, err := chromedp.Run(ctx, chromedp.Evaluate[string](`location.href + "\n" + document.body.innerText`))
	b.t.Logf("the page: %s %v", text, err)
	b.screenshot(b.t.Name())
}

// screenshot saves an image of the page if MUSTER_SCREENSHOTS names a folder.
func (b *browser) screenshot(name string) {
	ctx, cancel := context.WithTimeout(b.window, 10*time.Second)
	defer cancel()
	if folder := testOptions["MUSTER_SCREENSHOTS"]; folder != "" {
		_, _ = chromedp.Run(ctx, chromedp.Evaluate[bool](`document.querySelectorAll('.view, .side').forEach((e) => e.getAnimations().forEach((a) => a.finish())), true`))
		if image, err := chromedp.Run(ctx, chromedp.CaptureScreenshot()); err == nil {
			_ = os.WriteFile(filepath.Join(folder, name+".png"), image, 0o600)
		}
	}
}

func named(name string) chromedp.CSS { return chromedp.CSS(fmt.Sprintf("[data-test=%q]", name)) }

// do runs browser actions, waiting for the elements that they need.
func (b *browser) do(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.window, testkit.Patience)
	defer cancel()
	require.NoError(b.t, chromedp.Do(ctx, steps...))
}

func (b *browser) click(name string) {
	b.t.Helper()
	b.do(clickOn(named(name)))
}

// confirm applies the change that a dialog previews. It waits until the dialog has closed, because
// the preview already shows the new values.
func (b *browser) confirm() {
	b.t.Helper()
	b.click("confirm")
	b.until("the change is applied", func() bool { return b.texts("dialog") == "" })
}

func (b *browser) write(name, text string) {
	b.t.Helper()
	b.do(chromedp.SendKeys(named(name), text))
}

// goTo navigates to a view of the console.
func (b *browser) goTo(view string) {
	b.t.Helper()
	b.do(chromedp.Navigate("http://" + b.host + b.prefix + "/#/" + view))
}

// tab opens another tab of the same browser.
func (b *browser) tab(path string) *browser {
	b.t.Helper()
	other := &browser{t: b.t, host: b.host, open: true}
	window, end := chromedp.NewContext(b.window, chromedp.WithListener(other.listen))
	b.t.Cleanup(end)
	other.window = window
	require.NoError(b.t, chromedp.Do(window, chromedp.Navigate("http://"+b.host+path)))
	return other
}

// pastes returns the contents of the clipboard.
func (b *browser) pastes() string {
	b.t.Helper()
	_, err := chromedp.CallBrowser(b.window, chrome.SetPermission, chrome.SetPermissionParams{
		Permission: &chrome.PermissionDescriptor{Name: "clipboard-read"}, Setting: chrome.PermissionSettingGranted,
	})
	require.NoError(b.t, err)
	return evaluate[string](b, `navigator.clipboard.readText()`)
}

// sees waits until the named element contains the given text, and returns the element's full text.
func (b *browser) sees(name, want string) (text string) {
	b.t.Helper()
	b.until(fmt.Sprintf("%s shows %q", name, want), func() bool {
		text = b.texts(name)
		return strings.Contains(text, want)
	})
	return text
}

// texts returns the text of all page elements with the given data-test attribute, joined by
// newlines.
func (b *browser) texts(name string) string {
	b.t.Helper()
	return evaluate[string](b, fmt.Sprintf(`[...document.querySelectorAll('[data-test=%q]')].map((e) => e.innerText).join("\n")`, name))
}

func evaluate[T any](b *browser, expression string) T {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.window, testkit.Patience)
	defer cancel()
	value, err := chromedp.Run(ctx, chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise))
	require.NoError(b.t, err, expression)
	return value
}

func (b *browser) until(what string, f func() bool) {
	b.t.Helper()
	testkit.Until(b.t, what, f)
}

// pollInterval is the interval at which tests poll a page or a process.
const pollInterval = 100 * time.Millisecond
