package conversion

import "github.com/skein-dev/skein/agent/leader/volume/replica/model"

// newDeviceSize returns the Ownership.DeviceSize of the thin volume that a directory can become now.
func (c *Converter) newDeviceSize(v *model.Volume) int64 {
	c.View.Cache.Lock()
	defer c.View.Cache.Unlock()

	return c.View.Cache.Support().DeviceSize(v.Owner())
}

// chooseRestoredKind decides which volume a restored directory becomes, before it gets a record. The
// restore has only recorded what the claim should get. An automatic volume that cannot be thin stays
// a directory, because its data may exceed the claim's size.
func (c *Converter) chooseRestoredKind(v *model.Volume) {
	if !v.State.AwaitsMirror || v.State.Mirror != nil || !v.Ownership.Thin {
		return
	}

	if v.Ownership.DeviceSize == 0 {
		return // it is limited to the claim's size
	}

	if obstacle := c.automaticObstacle(v); obstacle != "" {
		v.State.AwaitsMirror = false
		c.cancelConversion(v, obstacle)
		return
	}

	// A node with quotas would enforce the claim's size, but the replaced volume did not.
	deviceSize := c.newDeviceSize(v)
	replacedWasLarger := v.Ownership.DeviceSize > v.PV.Spec.Capacity.Storage().Value()
	if deviceSize > 0 || !replacedWasLarger {
		v.SetThin(true, deviceSize)
	}
}

// automaticObstacle returns why a restored directory cannot become an automatic volume, or "".
func (c *Converter) automaticObstacle(v *model.Volume) string {
	owner := c.View.Nodes[v.Owner()]
	switch {
	case owner != nil && owner.MirrorObstacle != "":
		return owner.MirrorObstacle
	case owner != nil && !owner.FitsImage(v, v.Reservation()):
		return "the disk of node " + owner.Name + " is nearly full"
	}

	c.View.Cache.Lock()
	defer c.View.Cache.Unlock()

	return c.View.Cache.Support().AutomaticObstacle()
}
