//go:build integration

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"regexp"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// opens performs an action that loads another page, and waits for an element of that page.
func (b *browser) opens(action chromedp.Action[chromedp.Void], element string) {
	b.t.Helper()
	b.do(action)
	b.until("the page has "+element, func() bool {
		script := fmt.Sprintf(`document.readyState === 'complete' && document.querySelector(%q) !== null`, element)
		loaded, err := chromedp.Run(b.window, chromedp.Evaluate[bool](script)) // fails during the navigation
		return err == nil && loaded
	})
}

func TestOneSearchInTheServedManualFindsTheRemedy(t *testing.T) {
	t.Parallel()
	b := emptyBed(t, 1)
	b.start(0) // the node has no cluster, and so neither a leader nor a token
	b.callerOf("http://"+b.nodes[0].cfg.Write, "").gets("/docs/recover.md", http.StatusOK, `id="a-block-is-damaged"`)
	proxy := testkit.NewServer(t, http.StripPrefix("/muster", httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: b.nodes[0].cfg.HTTP})))
	page := browse(t, "http://"+proxy.Listener.Addr().String()+"/muster/docs")
	var backgrounds []string
	for _, width := range []int64{1280, 375} {
		page.do(chromedp.EmulateViewport(width, 800))
		for range 2 {
			page.click("theme")
			name := fmt.Sprint("manual-", width, "-", evaluate[string](page, "document.documentElement.dataset.theme"))
			for symptom, remedy := range map[string]string{
				"no data": "tokens of the same tenant", "doubled sums": "Enable ha", "401": "tenant token create", "429": "--samples-per-second",
				"a missing alert": "--alertmanager.url", "a full disk": "Enlarge the disk", "a dead node": "systemctl start muster",
			} {
				page.opens(chromedp.SendKeys(named("search"), symptom+"\r"), "article")
				page.screenshot(name + "-search")
				page.opens(clickOn(chromedp.CSS("article:first-of-type a")), ":target")
				section := evaluate[string](page, `[...document.querySelectorAll(':target ~ :not(:target ~ h2 ~ *)')].map((e) => e.innerText).join(' ')`)
				require.Contains(t, section, remedy, symptom)
				require.True(t, evaluate[bool](page, "document.documentElement.scrollWidth <= innerWidth"), "the page scrolls sideways")
			}
			page.screenshot(name)
			backgrounds = append(backgrounds, evaluate[string](page, "getComputedStyle(document.body).backgroundColor"))
		}
	}
	require.NotEqual(t, backgrounds[0], backgrounds[1])
}

func TestTheStatusLinksToTheManualDuringAnOutage(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots)
		b.stop(1)
		b.stop(2)
		b.awaitStatus("#a-dead-node")
		out, _, _ := b.try(0, "cluster", "status")
		links := regexp.MustCompile(`see (http\S+)#(\S+)`).FindAllStringSubmatch(out, -1)
		require.Greater(t, len(links), 1, out)
		for _, link := range links {
			b.callerOf("", "").gets(link[1], http.StatusOK, `id="`+link[2]+`"`)
		}
	})
}
