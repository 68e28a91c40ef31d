package state

import (
	"cmp"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Limits for a tenant's rule options, which are part of every notification.
const (
	maxExternalLabels     = 32
	maxExternalValueBytes = 256
	maxLinkBytes          = 2048
)

// Values of rules.max_sample_wait in milliseconds.
const (
	initialSampleWait = 15 * minute
	maxSampleWait     = hour
)

// DefaultQueryOffset is the built-in default of rules.query_offset. It gives senders time to deliver their samples.
const DefaultQueryOffset = 30 * time.Second

// maxQueryOffset limits rules.query_offset, in milliseconds.
const maxQueryOffset = hour

// SetInitialSampleWait gives a new cluster's settings a rules.max_sample_wait, unless they have one. The built-in
// default is 0, so that an upgrade does not change when alerts resolve.
func SetInitialSampleWait(s *clusterpb.Settings) {
	s.TenantDefaults = cmp.Or(s.GetTenantDefaults(), DefaultSettings().GetTenantDefaults())
	rules := cmp.Or(s.GetTenantDefaults().GetRules(), &clusterpb.RuleOptions{})
	rules.MaxSampleWaitMs = cmp.Or(rules.MaxSampleWaitMs, new(initialSampleWait))
	s.TenantDefaults.Rules = rules
}

// RuleOptions holds a tenant's options for rules with all defaults filled in.
type RuleOptions struct {
	// Alertmanager names a section of the nodes' Alertmanager configuration.
	Alertmanager string
	// ExternalLabels and ExternalURL apply to notifications and templates, never to recorded series.
	ExternalLabels map[string]string
	ExternalURL    string
	// GeneratorURL is a link in which {expr} stands for an alert's expression.
	GeneratorURL string
	// SelfService is true if the tenant may change its own rules.
	SelfService bool
	// MaxSampleWait is how long alerts are held and recording rules wait while samples are late. 0 disables both.
	MaxSampleWait time.Duration
	// QueryOffset applies to the groups that have no query_offset.
	QueryOffset time.Duration
}

// RuleOptions resolves a tenant's options for rules. A tenant's external labels replace all default labels.
// A nil tenant gets the defaults.
func (s *settingsValue) RuleOptions(t *clusterpb.Tenant) RuleOptions {
	unset := &clusterpb.RuleOptions{}
	own, defaults := cmp.Or(t.GetSpec().GetRules(), unset), cmp.Or(s.settings.GetTenantDefaults().GetRules(), unset)
	o := RuleOptions{
		Alertmanager:  firstSet("default", own.Alertmanager, defaults.Alertmanager),
		ExternalURL:   firstSet("", own.ExternalUrl, defaults.ExternalUrl),
		GeneratorURL:  firstSet("", own.GeneratorUrl, defaults.GeneratorUrl),
		SelfService:   firstSet(false, own.SelfService, defaults.SelfService),
		MaxSampleWait: time.Duration(firstSet(0, own.MaxSampleWaitMs, defaults.MaxSampleWaitMs)) * time.Millisecond,
		QueryOffset:   time.Duration(firstSet(DefaultQueryOffset.Milliseconds(), own.QueryOffsetMs, defaults.QueryOffsetMs)) * time.Millisecond,
	}
	if list := cmp.Or(own.GetExternalLabels(), defaults.GetExternalLabels()).GetLabels(); len(list) > 0 {
		o.ExternalLabels = make(map[string]string, len(list))
		for _, l := range list {
			o.ExternalLabels[l.GetName()] = l.GetValue()
		}
	}
	return o
}

// checkRuleOptions validates the options that are set. prefix is prepended to field names in refusals.
func checkRuleOptions(prefix string, o *clusterpb.RuleOptions) *clusterpb.Refusal {
	if o == nil {
		return nil
	}
	if o.Alertmanager != nil && !ValidName(o.GetAlertmanager()) {
		return Invalid(prefix+"alertmanager", "%salertmanager: want a name from the nodes' --alertmanager.config-file, of at most 63 letters, digits and ._-", prefix)
	}
	if link := o.GetGeneratorUrl(); link != "" && !strings.Contains(link, "{expr}") {
		return Invalid(prefix+"generator_url", "%sgenerator_url: want a URL that contains {expr}, which stands for the alert's expression", prefix)
	}
	if ms := o.GetMaxSampleWaitMs(); ms < 0 || ms > maxSampleWait {
		return Invalid(prefix+"max_sample_wait", "%smax_sample_wait must be at most 1h; 0 means that rules do not wait for late samples", prefix)
	}
	if ms := o.GetQueryOffsetMs(); ms < 0 || ms > maxQueryOffset {
		return Invalid(prefix+"query_offset", "%squery_offset must be at most 1h; set a longer offset in the rule group", prefix)
	}
	return firstRefusal(
		checkRulesAlso(prefix+"also", o.GetAlso()),
		checkLink(prefix+"external_url", o.GetExternalUrl()),
		checkLink(prefix+"generator_url", o.GetGeneratorUrl()),
		checkExternalLabels(prefix+"external_labels", o.GetExternalLabels().GetLabels()),
	)
}

// linkPattern matches HTTP URLs without credentials. Apply cannot use net/url, which differs between Go releases.
var linkPattern = regexp.MustCompile(`^https?://([A-Za-z0-9._-]+|\[[0-9A-Fa-f:.]+\])(:[0-9]{1,5})?([/?#]([^ %]|%[0-9A-Fa-f]{2})*)?$`)

// checkLink validates a URL, which may be empty. The refusal omits the URL, which could contain a password.
func checkLink(field, link string) *clusterpb.Refusal {
	if link == "" || len(link) <= maxLinkBytes && isPlainText(link) && linkPattern.MatchString(link) {
		return nil
	}
	return Invalid(field, "%s: want an http:// or https:// URL of at most %d bytes, without spaces, user name or password", field, maxLinkBytes)
}

func checkExternalLabels(field string, list []*clusterpb.ExternalLabel) *clusterpb.Refusal {
	if len(list) > maxExternalLabels {
		return Invalid(field, "%s has %d labels: want at most %d", field, len(list), maxExternalLabels)
	}
	for i, l := range list {
		if r := checkLabel(field, l.GetName()); r != nil {
			return r
		}
		if i > 0 && list[i-1].GetName() >= l.GetName() {
			return Invalid(field, "%s: label %s is repeated or out of order", field, l.GetName())
		}
		if v := l.GetValue(); v == "" || len(v) > maxExternalValueBytes || !isPlainText(v) {
			return Invalid(field, "%s: label %s needs a value of 1 to %d bytes without control characters", field, l.GetName(), maxExternalValueBytes)
		}
	}
	return nil
}

// ruleOptionEventFields distinguishes empty values from absent ones, because they override the defaults.
func ruleOptionEventFields(prefix string, o *clusterpb.RuleOptions) []eventField {
	o = cmp.Or(o, &clusterpb.RuleOptions{})
	var pairs []string
	for _, l := range o.GetExternalLabels().GetLabels() {
		pairs = append(pairs, l.GetName()+"="+strconv.QuoteToASCII(l.GetValue()))
	}
	if o.GetExternalLabels() != nil && len(pairs) == 0 {
		pairs = []string{"{}"}
	}
	return []eventField{
		{field: prefix + "alertmanager", value: textIfSet(o.Alertmanager, strconv.QuoteToASCII)},
		{field: prefix + "external_labels", list: pairs},
		{field: prefix + "external_url", value: textIfSet(o.ExternalUrl, strconv.QuoteToASCII)},
		{field: prefix + "generator_url", value: textIfSet(o.GeneratorUrl, strconv.QuoteToASCII)},
		{field: prefix + "self_service", value: textIfSet(o.SelfService, strconv.FormatBool)},
		{field: prefix + "max_sample_wait", value: textIfSet(o.MaxSampleWaitMs, durationText)},
		{field: prefix + "query_offset", value: textIfSet(o.QueryOffsetMs, durationText)},
		{field: prefix + "also", list: o.GetAlso()},
	}
}
