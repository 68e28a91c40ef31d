// Package jobtest has the fixtures that list, compact, erase and sweep a bucket. They are not in shiptest, so that
// tests within package listing can import that package. Only tests may import it.
package jobtest
