package localdisk

// RunRound does once what Run does for thin volumes again and again.
func (d *Driver) RunRound() error {
	if err := d.prepareDir(); err != nil {
		return err
	}
	d.thin.measureMounts(d.volumes)
	if err := d.trimVolumes(); err != nil {
		return err
	}
	_, err := d.renewAllowances()
	return err
}
