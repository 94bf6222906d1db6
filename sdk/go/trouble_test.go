package courant

import (
	"errors"
	"fmt"
	"testing"
)

func TestAJoinedErrorCanContainTrouble(t *testing.T) {
	if !isTrouble(errors.Join(ErrNoSuchQueue, fmt.Errorf("second: %w", ErrQueueFull))) {
		t.Error("the first error hides the second")
	}
	if isTrouble(errors.Join(ErrNoSuchQueue, ErrPublisherFull)) {
		t.Error("ordinary errors count as trouble")
	}
}

func TestAPublishWaitsForABrokerThatHasTooMuchToWrite(t *testing.T) {
	if !newSender(sendPolicy{}).retry(&outgoing{}, &Error{Number: 604, Retry: RetryLater}) {
		t.Error("the message is not resent")
	}
}
