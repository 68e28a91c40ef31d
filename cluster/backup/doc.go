// Package backup saves snapshots of the control state (members, rings, tenants and tokens), on
// demand or daily with a Schedule.
package backup
