//go:build integration

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// clickScript clicks the centre of an element if a user could, and reports whether it has done so.
const clickScript = `((element) => {
	if (!element?.checkVisibility() || element.disabled) return false
	element.scrollIntoView({ block: 'center', inline: 'nearest' })
	const [box] = element.getClientRects()
	const clientX = box.x + box.width / 2
	const clientY = box.y + box.height / 2
	const hit = document.elementFromPoint(clientX, clientY)
	if (!element.contains(hit)) return false
	hit.closest('a, button, input, summary, [tabindex]')?.focus({ preventScroll: true })
	hit.dispatchEvent(new PointerEvent('click', { bubbles: true, cancelable: true, clientX, clientY, detail: 1 }))
	return true
})(document.querySelector(%q))`

func tryClick(selector chromedp.CSS) chromedp.Action[bool] {
	return chromedp.Evaluate[bool](fmt.Sprintf(clickScript, selector), func(p *runtime.EvaluateParams) { p.UserGesture = new(true) })
}

// clickOn waits until an element is visible, enabled and uncovered, and clicks it. The page finds and clicks it in one
// step. chromedp.Click takes several, and misses an element that moves in between, as when a dialog gets its preview.
func clickOn(selector chromedp.CSS) chromedp.Action[chromedp.Void] {
	return chromedp.Func(func(ctx context.Context, tab *chromedp.Target) error {
		// A user's click also focuses the window, which the clipboard requires.
		if _, err := cdp.Call(ctx, tab, page.BringToFront, cdp.Empty{}); err != nil {
			return err
		}
		for {
			clicked, err := tryClick(selector)(ctx, tab)
			if clicked {
				return nil
			}
			select {
			case <-ctx.Done():
				return fmt.Errorf("cannot click %s: %w", selector, errors.Join(ctx.Err(), err))
			case <-time.After(pollInterval):
			}
		}
	})
}

func TestAClickHitsWhatAUserCouldClick(t *testing.T) {
	t.Parallel()
	const document = `<link rel="icon" href="data:,">
		<p><button data-test="disabled" disabled>disabled</button></p>
		<p><button data-test="hidden" hidden>hidden</button></p>
		<p style="position: relative"><button data-test="covered">covered</button><span style="position: absolute; inset: 0"></span></p>
		<button data-test="moving" onclick="this.textContent++">0</button>
		<script>setInterval(() => { document.querySelector('[data-test=moving]').style.marginLeft = Math.random() * 1000 + 'px' })</script>`
	server := testkit.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		_, _ = io.WriteString(w, document)
	}))
	b := browse(t, server.URL)
	for range 10 {
		b.click("moving")
	}
	require.Equal(t, "10", b.texts("moving"))
	for _, name := range []string{"disabled", "hidden", "covered", "absent"} {
		clicked, err := chromedp.Run(b.window, tryClick(named(name)))
		require.NoError(t, err)
		require.False(t, clicked, name)
	}
}
