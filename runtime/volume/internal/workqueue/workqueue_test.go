package workqueue

import (
	"bytes"
	"errors"
	"testing"
)

func TestItemsKeepOrderAndData(t *testing.T) {
	var got, want []byte
	q := New(func(data []byte) error {
		got = append(got, data...)
		return nil
	})

	buf := make([]byte, 3000) // reused, so the queue must copy it
	for i := range 4 * batches * batchItems {
		data := buf[:i%len(buf)]
		for j := range data {
			data[j] = byte(i)
		}
		want = append(want, data...)
		if err := q.Add(q.Keep(data), len(data)); err != nil {
			t.Fatal(err)
		}
	}

	if err := q.Close(); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("the %d processed bytes differ from the %d that were added", len(got), len(want))
	}
}

func TestErrorStopsProcessing(t *testing.T) {
	const failing = 7
	failure := errors.New("failure")
	last := -1
	q := New(func(i int) error {
		last = i
		if i == failing {
			return failure
		}
		return nil
	})

	var addErr error
	for i := 0; addErr == nil && i <= batches*batchItems; i++ {
		addErr = q.Add(i, 0)
	}
	closeErr := q.Close()

	if !errors.Is(addErr, failure) || !errors.Is(closeErr, failure) {
		t.Errorf("Add returned %v and Close %v, want %v", addErr, closeErr, failure)
	}
	if last != failing {
		t.Errorf("the last processed item is %d, want %d", last, failing)
	}
}
