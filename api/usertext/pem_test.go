package usertext

import (
	"encoding/pem"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding/unicode"
)

var pemKey = string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: []byte(strings.Repeat("key", 40))}))

func TestPEMAsEditorsSaveItGivesTheSameBlocks(t *testing.T) {
	two := pemKey + pemKey
	windows := strings.ReplaceAll(two, "\n", "\r\n")
	wide, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(windows)
	require.NoError(t, err)
	for name, text := range map[string]string{
		"CRLF":                windows,
		"byte-order mark":     "\ufeff" + pemKey + "\ufeff" + pemKey,
		"UTF-16":              wide,
		"no final newline":    strings.TrimSpace(two),
		"Windows-1252 titles": "M\xfcller\n" + pemKey + "\nM\xfcller\n" + pemKey,
		"a disabled block":    "# " + strings.ReplaceAll(pemKey, "\n", "\n# ") + "\n" + two,
	} {
		got, err := plainPEM([]byte(text))
		require.NoError(t, err, name)
		require.Equal(t, two, string(got), name)
	}
}

func TestNoPEMBlockIsSkippedInSilence(t *testing.T) {
	for text, want := range map[string]string{
		"":                                 "contains no certificate or key",
		pemKey + pemKey[:100]:              "1 of 2 PEM blocks are incomplete",
		pemKey[:100] + "\n" + pemKey:       "1 of 2 PEM blocks are incomplete",
		strings.TrimSpace(pemKey) + pemKey: "do not start at the beginning of a line",
		strings.ReplaceAll(pemKey, "PRIVATE KEY", "CERTIFICATE"): "is damaged: PEM block 1: ",
	} {
		_, err := plainPEM([]byte(text))
		require.ErrorContains(t, err, want)
	}
}
