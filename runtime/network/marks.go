package network

// The packet marks by which the Service table selects a routing table. They are compared as a whole, so
// they cannot be mistaken for the marks of other programs.
const (
	// MarkRelayReply delivers a reply to the relay, although it is addressed to the relay's client.
	MarkRelayReply = 0x5a000001
	// MarkRelayRefusal does the same for a packet that this host has generated.
	MarkRelayRefusal = 0x5a000002
	// MarkVisitor sends a packet through VXLAN inside WireGuard, which itself passes only Pod addresses.
	MarkVisitor = 0x5a000003
)
