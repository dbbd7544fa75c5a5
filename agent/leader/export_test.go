package leader

import (
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/disruption"
	"github.com/skein-dev/skein/agent/leader/workload"
)

const (
	KeyBytes = keyBytes
	KeyLife  = keyLifetime
	KeyRound = keyStepInterval
)

var NextKeys = nextKeys

// Planners returns the planners that a term would have.
func (l *Leader) Planners() workload.Planners { return l.newLeadership(l.log).owners }

// Term returns the state that the controllers of the running term share.
func (l *Leader) Term() *controller.Term { return l.active().Term }

// Disruptions returns the disruption controller of the running term.
func (l *Leader) Disruptions() *disruption.Controller { return l.active().disruptions }
