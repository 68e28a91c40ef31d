// Package backup saves snapshots of the control state: to a file, and once a day by a Schedule.
package backup
