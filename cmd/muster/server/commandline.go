package server

import (
	"fmt"
	"net/http"
	"os"
)

// serveProgramName replaces pprof.Cmdline. It omits the arguments, because flags such as --objstore.config and
// --alertmanager.url can hold credentials.
func serveProgramName(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	fmt.Fprint(w, os.Args[0]) //nolint:gosec // the response is plain text
}
