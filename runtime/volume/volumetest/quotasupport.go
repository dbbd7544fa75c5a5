package volumetest

// EnforcesSizes reports whether the simulated file system has quotas.
func (v *Volumes) EnforcesSizes() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.disk.Quotas
}
