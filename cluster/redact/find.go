package redact

import (
	"encoding/base64"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// secretName matches the names of fields and parameters whose values are secret. It omits names such as password_file
// and access_key, whose values identify a secret.
const secretName = `(?:secret|password|passphrase|token|credentials?|sig|signature|authorization|basic_auth|connection_string|service_account|` +
	`(?:secret|account|private|api)[_-]?key)`

var (
	secretField  = regexp.MustCompile(`(?i)` + secretName + `$`)
	headersField = regexp.MustCompile(`(?i)headers?$`)
	// assignment matches a secret within a value: in a URL, a connection string or JSON, or in YAML that lacks a space.
	assignment = regexp.MustCompile(`(?i)` + secretName + `"?[:=]\s*"?(?:sig=)?([^\s&;"]+)`)
	// password matches the password of an address, whose punctuation may lack its encoding.
	password = regexp.MustCompile(`^(?:[\w+.-]+://)?[^\s:/{"]*:(.+)@[\w\[]`)
	// alias matches a YAML value that begins with an asterisk and lacks its quotes.
	alias = regexp.MustCompile(`:\s+\*([\w-]+)`)
)

// quotedBytes is how much of a long value the YAML decoder quotes in an error.
const quotedBytes = 7

// InConfig returns the secrets in a YAML or JSON configuration, which may be invalid.
func InConfig(text []byte) (found Secrets) {
	var root yaml.Node
	if yaml.Unmarshal(text, &root) != nil { // syntax errors quote nothing but an unknown alias
		for _, m := range alias.FindAllSubmatch(text, -1) {
			found.add(string(m[1]))
		}
		return found
	}
	found.addTree(&root, false)
	return found
}

// InArguments returns the secrets in the words of a command line, or in variables of the form NAME=VALUE.
func InArguments(words []string) (found Secrets) {
	for _, word := range words {
		_, value, _ := strings.Cut(word, "=")
		found.addPassword(word)
		found.addPassword(value)
	}
	return found
}

// InHeader returns the secrets in the header of a request, which a proxy may repeat in its response.
func InHeader(sent http.Header) (found Secrets) {
	for name, values := range sent {
		if name == "Content-Type" || name == "User-Agent" {
			continue
		}
		for _, value := range values {
			found.addHeader(value)
		}
	}
	return found
}

// addTree adds the secrets below a YAML node. In a map of headers, all values are secret.
func (s *Secrets) addTree(n *yaml.Node, inHeaders bool) {
	s.addEmbedded(n.Value)
	for i, child := range n.Content {
		key := ""
		isValue := n.Kind != yaml.MappingNode || i%2 == 1
		if n.Kind == yaml.MappingNode && isValue {
			key = n.Content[i-1].Value
		}
		value := child.Value
		if child.Alias != nil {
			value = child.Alias.Value
		}
		isHeader := isValue && (inHeaders || headersField.MatchString(key))
		if isHeader {
			s.addHeader(value)
		} else if secretField.MatchString(key) {
			s.add(value)
		}
		s.addTree(child, isHeader)
	}
}

// addEmbedded adds the secrets that are part of a value.
func (s *Secrets) addEmbedded(value string) {
	s.addPassword(value)
	for _, m := range assignment.FindAllStringSubmatch(value, -1) {
		s.add(m[1])
		decoded, _ := url.PathUnescape(m[1]) // "" if the value is not encoded
		s.add(decoded)
	}
}

func (s *Secrets) addPassword(address string) {
	m := password.FindStringSubmatch(address)
	if m == nil || strings.HasPrefix(m[1], "//") { // the colon follows a scheme
		return
	}
	s.add(m[1])
	if end := strings.IndexAny(m[1], "/?#"); end > 0 { // url.Parse quotes this part as an invalid port
		s.add(m[1][:end])
	}
}

// addHeader adds a header's value, the credential after its scheme, and any password of basic authentication.
func (s *Secrets) addHeader(value string) {
	_, credential, _ := strings.Cut(value, " ")
	basic, _ := base64.StdEncoding.DecodeString(credential) // other schemes have no password
	_, secret, _ := strings.Cut(string(basic), ":")
	s.add(value)
	s.add(credential)
	s.add(secret)
}

// add adds a secret in all the forms in which errors quote it.
func (s *Secrets) add(secret string) {
	if secret = strings.TrimSpace(secret); secret == "" {
		return
	}
	quoted := strconv.Quote(secret)
	*s = append(*s, secret, quoted[1:len(quoted)-1], url.QueryEscape(secret))
	if len(secret) > quotedBytes {
		*s = append(*s, secret[:quotedBytes]+"...")
	}
}
