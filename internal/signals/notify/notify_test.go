package notify

import "testing"

func TestNotifyCoalesces(t *testing.T) {
	s := New()
	s.Notify()
	s.Notify()
	<-s.C()
	select {
	case <-s:
		t.Error("got a second notification, want one")
	default:
	}
	s.Notify()
	if len(s) != 1 {
		t.Error("a later notification was lost")
	}
}
