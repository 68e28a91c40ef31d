// Package bucket opens object storage from a Thanos configuration, and gives the requests of all
// providers deadlines and readable errors.
package bucket
