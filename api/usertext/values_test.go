package usertext

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// read checks that f parses each text in the given map to its expected value. A nil value expects
// an error.
func read[T any](t *testing.T, f func(string) (T, error), means map[string]any) {
	t.Helper()
	for text, want := range means {
		got, err := f(text)
		if want == nil {
			require.ErrorContains(t, err, fmt.Sprintf("%q: want ", text))
			continue
		}
		require.NoError(t, err)
		require.EqualValues(t, want, got, "%q", text)
	}
}

func TestValuesAsPeopleTypeThem(t *testing.T) {
	read(t, Number, map[string]any{
		"100": 100, "0100": 100, "-010": -10, "+7": 7, "08": 8, "00": 0, "1_000": 1000, "01_000_000": 1_000_000, " 5\n": 5,
		"0x10": 16, "0o17": 15, "500k": 500_000, "1.5M": 1_500_000, "1e6": 1_000_000, "9223372036854775807": int64(1<<63 - 1),
		"": nil, "1.5": nil, "many": nil, "1,000": nil, "_5": nil, "10%": nil, "5MiB": nil, "NaN": nil, "Inf": nil, "9223372036854775808": nil,
	})
	read(t, Amount, map[string]any{"0.5": 0.5, "10M": 1e7, "010": 10, "1_0.5": 10.5, "k": nil, "": nil, "NaN": nil, "Inf": nil})
	read(t, Size, map[string]any{
		"33554432": 32 << 20, "033_554_432": 32 << 20, "32MiB": 32 << 20, "32Mi": 32 << 20, "32 MiB": 32 << 20, "032mib": 32 << 20, "1.5GiB": 3 << 29,
		"32MB": 32_000_000, "32M": 32_000_000, "8kB": 8000, "8KB": 8000, "8k": 8000, "0": 0, "0MiB": 0, "1e6": 1_000_000,
		"8Q": nil, "": nil, "much": nil, "50%": nil, "0.5": nil, "1.5": nil, "0.5B": nil, "1,5MiB": nil, "8EiB": nil, "-1": nil, "-5MiB": nil,
	})
	read(t, Duration, map[string]any{
		"30s": 30 * time.Second, "030s": 30 * time.Second, "1h30m": 90 * time.Minute, "1h 30m": 90 * time.Minute, "1.5h": 90 * time.Minute, "15d": 15 * 24 * time.Hour,
		"2w": 14 * 24 * time.Hour, "1_000ms": time.Second, "-1h": -time.Hour, "0": 0,
		"1.5d": 36 * time.Hour, "1d 12h": 36 * time.Hour, "0.7d": 16*time.Hour + 48*time.Minute, "1y": 365 * 24 * time.Hour, "300y": nil, "1.5.5d": nil, "d": nil, "500us": nil, "30": nil, "030": nil, "": nil, "soon": nil, "5 apples": nil,
	})
	read(t, Share, map[string]any{"0.1": 0.1, "10%": 0.1, "10 %": 0.1, "010%": 0.1, "100%": 1, "1": 1, "0": 0, "10": nil, "-0.1": nil, "101%": nil, "NaN": nil, "%": nil, "": nil})
	read(t, func(text string) (int64, error) { return NumberOf("request_bytes", text) }, map[string]any{"0100": 100, "1MiB": 1 << 20, "1M": 1_000_000, "0.5": nil, "x": nil})
	read(t, func(text string) (int64, error) { return NumberOf("active_series", text) }, map[string]any{"1M": 1_000_000, "1MiB": nil})
}

func TestTokensAsPeoplePasteThem(t *testing.T) {
	for _, text := range []string{"MUSTER1.a.b-_c", " \"MUSTER1.a.b-_c\"\n", "'MUSTER1.a.\r\n  b-_c'", "“MUSTER1.a.b-_c”", "`MUSTER1.a.\u200bb-_c`"} {
		require.Equal(t, "MUSTER1.a.b-_c", Token(text), "%q", text)
	}
	require.Empty(t, Token(" \"\"\n"))
}

func TestWordsAsPeoplePasteThem(t *testing.T) {
	for text, want := range map[string]string{
		" a\r\n": "a", `"a"`: "a", "'/var/lib/muster'": "/var/lib/muster", "“a b”": "a b", "„a“": "a", "": "", `"`: `"`, `"a", "b"`: `"a", "b"`, `{a="b"}`: `{a="b"}`,
		" type: S3\nconfig: {}\n": " type: S3\nconfig: {}\n",
	} {
		require.Equal(t, want, Word(text), "%q", text)
	}
}

func TestADotThatMaySeparateThousandsIsRefused(t *testing.T) {
	read(t, Number, map[string]any{"100.000": nil, "-1.000": nil, "1.000.000": nil, "100.000k": nil, "100.0": 100, "1000000.000": 1_000_000, "1.1k": 1100, "1.250M": 1_250_000})
	read(t, Amount, map[string]any{"1.500": nil, "0.500": 0.5, "1.50": 1.5})
	read(t, Size, map[string]any{"100.000": nil, "1.000MB": nil, "1.500B": nil, "1.500GB": 1_500_000_000})
	read(t, Duration, map[string]any{"1.000d": nil, "2.000h": nil, "1.000ms": nil, "1.000s": time.Second})
}
