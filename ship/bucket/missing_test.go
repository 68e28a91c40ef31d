package bucket

import (
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAMissingAzureContainerIsCreatedOnlyOnRequest(t *testing.T) {
	var created atomic.Bool
	serve := func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut && r.URL.Query().Get("restype") == "container" {
			created.Store(true)
			w.WriteHeader(http.StatusCreated)
			return
		}
		w.Header().Set("x-ms-error-code", "ContainerNotFound")
		w.WriteHeader(http.StatusNotFound)
	}
	b := openAzure(t, "", serve)
	for call, err := range errorsOfAllCalls(t, b) {
		require.Regexp(t, "^ContainerNotFound: ", err, call)
		require.False(t, b.IsObjNotFoundErr(err), call)
	}
	require.False(t, created.Load())

	errorsOfAllCalls(t, openAzure(t, "storage_create_container: true,", serve))
	require.True(t, created.Load())
}
