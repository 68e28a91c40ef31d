package notify

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	commonconfig "github.com/prometheus/common/config"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/prometheus/prometheus/notifier"
	"github.com/prometheus/sigv4"
	"go.yaml.in/yaml/v2"

	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/cluster/redact"
	"github.com/muster-metrics/muster/cluster/state"
)

// maxSections limits the names that each heartbeat carries.
const maxSections = 1000

// Alertmanagers maps the name of each configured section to its Alertmanagers.
type Alertmanagers map[string][]*Target

// DefaultSection receives the alerts of the tenants that name no other section.
const DefaultSection = "default"

func (a Alertmanagers) has(d destination) bool { return d.index == 0 || d.index < len(a[d.section]) }

// target returns nil if the destination is not configured.
func (a Alertmanagers) target(d destination) *Target {
	if d.index >= len(a[d.section]) {
		return nil
	}
	return a[d.section][d.index]
}

// url returns "" if the destination is not configured.
func (a Alertmanagers) url(d destination) string {
	if t := a.target(d); t != nil {
		return t.String()
	}
	return ""
}

func (a Alertmanagers) routes(tenant, section string) (all []route) {
	for i := range max(len(a[section]), 1) {
		all = append(all, route{tenant, destination{section, i}})
	}
	return all
}

func (a Alertmanagers) closeIdle() {
	for _, targets := range a {
		for _, t := range targets {
			t.closeIdle()
		}
	}
}

// A Target is one Alertmanager.
type Target struct {
	url       *url.URL // without credentials
	timeout   model.Duration
	relabel   []*relabel.Config
	client    *http.Client
	closeIdle func()
	secrets   redact.Secrets // of the configuration file
}

// String returns the URL to which alerts are posted, without credentials.
func (t *Target) String() string { return t.url.String() }

// FromURLs returns the section "default" with the Alertmanagers at the given base URLs, or no section without URLs.
// Errors omit the URL, because the password in a malformed URL cannot be recognized.
func FromURLs(urls ...string) (Alertmanagers, error) {
	all := Alertmanagers{}
	for i, text := range urls {
		u, err := url.Parse(strings.TrimSpace(text))
		if err != nil || !isHTTP(u) || strings.ContainsAny(text, "?#") || strings.Contains(u.Path, "@") {
			return nil, fmt.Errorf("URL %d is invalid: want http[s]://[USER:PASSWORD@]HOST[:PORT][/PREFIX], with punctuation in the password percent-encoded", i+1)
		}
		cfg := config.DefaultAlertmanagerConfig
		cfg.Scheme = u.Scheme
		cfg.PathPrefix = strings.TrimSuffix(strings.TrimRight(u.Path, "/"), "/api/v2/alerts")
		cfg.ServiceDiscoveryConfigs = discovery.Configs{staticTarget(u.Host)}
		if u.User != nil {
			password, _ := u.User.Password()
			cfg.HTTPClientConfig.BasicAuth = &commonconfig.BasicAuth{Username: u.User.Username(), Password: commonconfig.Secret(password)}
		}
		targets, err := newTargets(&cfg, nil)
		if err != nil {
			return nil, fmt.Errorf("URL %d: %w", i+1, err)
		}
		all[DefaultSection] = append(all[DefaultSection], targets...)
	}
	return all, nil
}

func isHTTP(u *url.URL) bool {
	return (u.Scheme == "http" || u.Scheme == "https") && u.Hostname() != ""
}

func staticTarget(address string) discovery.StaticConfig {
	return discovery.StaticConfig{{Targets: []model.LabelSet{{model.AddressLabel: model.LabelValue(address)}}}}
}

var (
	errDiscovery = errors.New("service discovery is not supported: list the Alertmanagers in static_configs")
	errLayout    = errors.New("want names such as `default` at the top level, each with the content of a Prometheus `alerting` section")
)

// Parse reads YAML that maps names to Prometheus' `alerting` sections. Relative paths start at dir.
func Parse(text []byte, dir string) (Alertmanagers, error) {
	secrets := redact.InConfig(text)
	all, err := parse(text, dir)
	for _, targets := range all {
		for _, t := range targets {
			t.secrets = secrets
		}
	}
	return all, secrets.Error(err)
}

func parse(text []byte, dir string) (Alertmanagers, error) {
	var outline map[string]any
	if err := yaml.Unmarshal(text, &outline); err != nil {
		return nil, err
	}
	if len(outline) == 0 || outline["alerting"] != nil || outline["alertmanagers"] != nil {
		return nil, errLayout
	}
	if len(outline) > maxSections {
		return nil, fmt.Errorf("the file has %d sections, the limit is %d", len(outline), maxSections)
	}
	var sections map[string]config.AlertingConfig
	if err := yaml.UnmarshalStrict(text, &sections); err != nil {
		if strings.Contains(err.Error(), "_sd_configs not found") {
			return nil, errDiscovery
		}
		return nil, err
	}
	all := Alertmanagers{}
	for _, name := range slices.Sorted(maps.Keys(sections)) {
		if !state.ValidName(name) {
			return nil, fmt.Errorf("invalid section name %.64q: want at most 63 letters, digits and ._-", name)
		}
		targets, err := newSection(sections[name], dir)
		if err != nil {
			return nil, fmt.Errorf("section %q: %w", name, err)
		}
		all[name] = targets
	}
	return all, nil
}

func newSection(section config.AlertingConfig, dir string) (all []*Target, err error) {
	if slices.Contains(section.AlertmanagerConfigs, nil) {
		return nil, errors.New("alertmanagers has an empty item: remove it")
	}
	if err := section.Validate(model.UTF8Validation); err != nil {
		return nil, err
	}
	section.SetDirectory(dir)
	for _, cfg := range section.AlertmanagerConfigs {
		targets, err := newTargets(cfg, section.AlertRelabelConfigs)
		if err != nil {
			return nil, err
		}
		all = append(all, targets...)
	}
	if len(all) == 0 {
		return nil, errors.New("no targets: list them under alertmanagers, in static_configs")
	}
	return all, nil
}

func newTargets(cfg *config.AlertmanagerConfig, sectionRelabel []*relabel.Config) (all []*Target, err error) {
	if cfg.Timeout <= 0 {
		return nil, errors.New("timeout must be positive, such as 10s")
	}
	plain, err := commonconfig.NewClientFromConfig(cfg.HTTPClientConfig, "alertmanager", commonconfig.WithDialContextFunc(network.Dial))
	if err != nil {
		return nil, err
	}
	client := *plain
	if cfg.SigV4Config != nil {
		if client.Transport, err = sigv4.NewSigV4RoundTripper(cfg.SigV4Config, plain.Transport); err != nil {
			return nil, err
		}
	}
	urls, err := targetURLs(cfg)
	for _, u := range urls {
		all = append(all, &Target{
			url: u, timeout: cfg.Timeout, relabel: slices.Concat(sectionRelabel, cfg.AlertRelabelConfigs),
			client: &client, closeIdle: plain.CloseIdleConnections,
		})
	}
	return all, err
}

// targetURLs returns the URLs of the static targets after relabelling.
func targetURLs(cfg *config.AlertmanagerConfig) (urls []*url.URL, err error) {
	var groups discovery.StaticConfig
	for _, source := range cfg.ServiceDiscoveryConfigs {
		static, ok := source.(discovery.StaticConfig)
		if !ok {
			return nil, errDiscovery
		}
		groups = append(groups, static...)
	}
	for _, group := range groups {
		found, _, err := notifier.AlertmanagerFromGroup(group, cfg)
		if err != nil {
			return nil, err
		}
		for _, target := range found {
			u := &url.URL{}
			if ls, ok := target.(interface{ Get(string) string }); ok { // Prometheus exports only the target's labels
				u = &url.URL{Scheme: ls.Get(model.SchemeLabel), Host: ls.Get(model.AddressLabel), Path: ls.Get("__alerts_path__")}
			}
			if _, err := url.Parse(u.String()); err != nil || !isHTTP(u) {
				return nil, fmt.Errorf("invalid target %q with scheme %q: want HOST:PORT with http or https, and any password in basic_auth", u.Host, u.Scheme)
			}
			urls = append(urls, u)
		}
	}
	return urls, nil
}
