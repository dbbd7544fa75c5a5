package object

import (
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/networking"
)

// Group is the apiVersion of the kinds that are specific to skein.
const Group = kind.Group

// Aliases for the kind descriptor types. See package kind.
type (
	Object       = kind.Object
	Kind         = kind.Kind
	PodTemplate  = kind.PodTemplate
	Column       = kind.Column
	TableOptions = kind.TableOptions
)

// Deletion policies and roles. See package kind.
const (
	Yes            = kind.Yes
	DeleteOwned    = kind.DeleteOwned
	DeleteInOrder  = kind.DeleteInOrder
	DeleteContents = kind.DeleteContents
	DeleteRefused  = kind.DeleteRefused
	RoleAdmin      = kind.RoleAdmin
)

// DrainRequest is a request to evict a Node's Pods. See package core.
type DrainRequest = core.DrainRequest

// Types of the kinds that are specific to skein. See packages apps, cluster and networking.
type (
	Revision        = apps.Revision
	RevisionSpec    = apps.RevisionSpec
	RevisionConfig  = apps.RevisionConfig
	RevisionStatus  = apps.RevisionStatus
	RevisionFailure = apps.RevisionFailure
	RollbackTarget  = apps.RollbackTarget

	Image         = cluster.Image
	ImageSpec     = cluster.ImageSpec
	ImageLayer    = cluster.ImageLayer
	Token         = cluster.Token
	TokenSpec     = cluster.TokenSpec
	Keyring       = cluster.Keyring
	KeyringSpec   = cluster.KeyringSpec
	SealKey       = cluster.SealKey
	Authority     = cluster.Authority
	AuthoritySpec = cluster.AuthoritySpec

	AddressPool           = networking.AddressPool
	Endpoints             = networking.Endpoints
	AddressUse            = networking.AddressUse
	ResolvedNetworkPolicy = networking.ResolvedNetworkPolicy
	ResolvedRule          = networking.ResolvedRule
	ResolvedPort          = networking.ResolvedPort
	ResolvedNamedPort     = networking.ResolvedNamedPort
)

// Names of singleton objects, and limits.
const (
	KeyringName   = cluster.KeyringName
	AuthorityName = cluster.AuthorityName
	MaxLayers     = cluster.MaxLayers
	NodePortFirst = networking.NodePortFirst
	NodePortLast  = networking.NodePortLast
	SettleTime    = core.SettleTime

	DrainRequestGrace = core.DrainRequestGrace
)
