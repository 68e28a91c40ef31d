package tlsconfig

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"

	promconfig "github.com/prometheus/common/config"
	"go.yaml.in/yaml/v3"

	"github.com/muster-metrics/muster/api/usertext"
)

// inlinePEM replaces the name of a PEM file in a library's configuration with the file's content,
// so that the library does not read the file itself.
func inlinePEM[T ~string](file *string, text *T) error {
	if *file == "" {
		return nil
	}
	content, err := usertext.ReadPEM(*file)
	*file, *text = "", T(content)
	return err
}

// inlineCAs is like inlinePEM for CA certificates. It also validates CA certificates that are
// already inline.
func inlineCAs(file, text *string) (err error) {
	var content []byte
	if *file != "" {
		content, err = usertext.ReadCAs(*file)
	} else if *text != "" {
		if content, err = usertext.CAs([]byte(*text)); err != nil {
			err = fmt.Errorf("the inline CA %w", err)
		}
	}
	*file, *text = "", string(content)
	return err
}

// Client returns a TLS client configuration that reloads the client certificate for each
// handshake.
func Client(c promconfig.TLSConfig) (*tls.Config, error) {
	load := func() (*tls.Config, error) {
		c := c
		if err := errors.Join(c.Validate(), inlinePEM(&c.CertFile, &c.Cert), inlinePEM(&c.KeyFile, &c.Key), inlineCAs(&c.CAFile, &c.CA)); err != nil {
			return nil, err
		}
		return promconfig.NewTLSConfig(&c)
	}
	conf, err := load()
	if err == nil && conf.GetClientCertificate != nil {
		conf.GetClientCertificate = func(info *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			now, err := load()
			if err != nil {
				return nil, err
			}
			return now.GetClientCertificate(info)
		}
	}
	return conf, err
}

// CheckBucketCAs returns an error if the object storage client, which reads the configured CA file
// itself, would skip a certificate in that file.
func CheckBucketCAs(conf []byte) error {
	var c struct {
		Config struct {
			HTTP struct {
				TLS struct {
					File string `yaml:"ca_file"`
				} `yaml:"tls_config"`
			} `yaml:"http_config"`
		}
	}
	_ = yaml.Unmarshal(usertext.FromJSON(conf), &c) // syntax errors are reported when the bucket is opened
	file := c.Config.HTTP.TLS.File
	if file == "" {
		return nil
	}
	want, err := usertext.ReadPool(file)
	if err != nil {
		return err
	}
	raw, err := os.ReadFile(file)
	got := x509.NewCertPool()
	got.AppendCertsFromPEM(raw)
	if err == nil && !got.Equal(want) {
		err = fmt.Errorf("%s: save it as UTF-8 without byte-order marks, with a line break after each certificate", file)
	}
	return err
}
