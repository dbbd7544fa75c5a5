package plan

// A Firewall describes the chain DOCKER-USER.
type Firewall struct {
	Restricts  bool   // it has rules that may drop packets
	Unreadable string // why its rules are unknown
}

// checkFirewall refuses a project whose published ports the firewall may restrict.
func (p *Project) checkFirewall(in *Input) {
	if in.Firewall.Restricts && len(p.Ports) > 0 {
		p.refuse("", "the firewall chain DOCKER-USER has rules that may restrict its ports")
	}
}
