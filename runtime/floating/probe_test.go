package floating

import (
	"bytes"
	"net"
	"net/netip"
	"testing"
)

func FuzzClaimant(f *testing.F) {
	addr := netip.MustParseAddr("192.0.2.50")
	mac := net.HardwareAddr{2, 0, 0, 0, 0, 1}
	frame := announcement(arpReply, mac, addr)
	if got := claimant(frame, addr); !bytes.Equal(got, mac) {
		f.Errorf("claimant of an announcement = %v, want %v", got, mac)
	}
	f.Add(frame)
	f.Add(frame[:senderIP+2])
	f.Add(announcement(arpReply, mac, addr.Next()))
	f.Fuzz(func(t *testing.T, frame []byte) {
		if got := claimant(frame, addr); got != nil && !bytes.Contains(frame, append(got, addr.AsSlice()...)) {
			t.Errorf("claimant(%x) = %v, want nil or the sender of the frame", frame, got)
		}
	})
}
