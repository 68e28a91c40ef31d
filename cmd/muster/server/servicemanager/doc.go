// Package servicemanager reports a node's startup, status, liveness and shutdown to a service
// manager, such as systemd, over the sd_notify protocol.
package servicemanager
