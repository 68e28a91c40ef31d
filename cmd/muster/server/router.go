package server

import (
	"net/http"

	"github.com/muster-metrics/muster/api/prom"
)

// router is an http.ServeMux that remembers its patterns.
type router struct {
	http.ServeMux
	patterns []string
}

// Handle registers a handler behind the refusal of label filters.
func (r *router) Handle(pattern string, h http.Handler) {
	r.HandleWrite(pattern, prom.RefuseFilters(h))
}

// HandleFiltered registers a handler that applies label filters, or returns nothing about series.
func (r *router) HandleFiltered(pattern string, h http.Handler) {
	r.HandleWrite(pattern, prom.AllowFilters(h))
}

// HandleWrite registers a handler for senders, which get no data that a filter could restrict.
func (r *router) HandleWrite(pattern string, h http.Handler) {
	r.patterns = append(r.patterns, pattern)
	r.ServeMux.Handle(pattern, h)
}

// HandleFunc registers a handler function.
func (r *router) HandleFunc(pattern string, h http.HandlerFunc) { r.Handle(pattern, h) }

// Routes returns the http.ServeMux patterns of the write port and the operator port. The admin API is one pattern.
func (n *Node) Routes() (write, operator []string) {
	return n.writeRouter.patterns, n.operatorRouter.patterns
}
