package budget

import (
	"errors"
	"fmt"
	"strings"
)

// usualAdvice suggests how to make a request smaller.
const usualAdvice = "ask for a shorter range, a larger step or fewer series"

// tooLargeError is the ErrMemory of a read that does not fit even without other reads.
type tooLargeError struct{ shortage, advice string }

func tooLargef(shortage string, args ...any) error {
	return tooLargeError{shortage: fmt.Sprintf(shortage, args...), advice: usualAdvice}
}

func (e tooLargeError) Error() string {
	return fmt.Sprintf("%v: %s: %s, or give the node a larger --memory-budget", ErrMemory, e.shortage, e.advice)
}

func (tooLargeError) Unwrap() error { return ErrMemory }

// Advise returns the error of a read that does not fit even alone, with other advice on how to make the request
// smaller. It returns any other error unchanged.
func Advise(err error, advice string) error {
	large, ok := errors.AsType[tooLargeError](err)
	if !ok {
		return err
	}
	context := strings.TrimSuffix(err.Error(), large.Error()) // of the errors that wrap it
	large.advice = advice
	return fmt.Errorf("%s%w", context, large)
}
