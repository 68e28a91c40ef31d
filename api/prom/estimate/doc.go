// Package estimate predicts the memory that the PromQL engine needs for a query, and reserves it before
// the engine allocates it. Start reading at Meter.
package estimate
