package server

import (
	"net/http/httptest"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheProfilersCommandLineOmitsTheArguments(t *testing.T) {
	require.Greater(t, len(os.Args), 1, "go test passes flags")
	response := httptest.NewRecorder()
	serveProgramName(response, nil)
	require.Equal(t, os.Args[0], response.Body.String())
}
