package cloudinit

import (
	"os"
	"path/filepath"
	"testing"
)

func TestAMachineKnowsItsPlaceFromItsCloud(t *testing.T) {
	dir := t.TempDir()
	for name, row := range map[string]struct {
		file string
		want Machine
	}{
		"an instance of EC2": {
			`{"v1": {"availability_zone": "eu-west-1a", "region": "eu-west-1"}, "ds": {"meta_data": {"instance-type": "t3.small"}}}`,
			Machine{"eu-west-1a", "eu-west-1", "t3.small"},
		},
		"OpenStack": {
			`{"v1": {"availability_zone": "nova", "region": null}, "ds": {"meta_data": {"uuid": "1"}, "ec2_metadata": {"instance-type": "m1.small"}}}`,
			Machine{"nova", "", "m1.small"},
		},
		"a zone that is no label":   {`{"v1": {"availability_zone": "a b"}}`, Machine{}},
		"a virtual machine at home": {`{"v1": {"availability_zone": null, "region": null}, "ds": {"meta_data": {}}}`, Machine{}},
	} {
		path := filepath.Join(dir, "data.json")
		if err := os.WriteFile(path, []byte(row.file), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := Read(path); got != row.want {
			t.Errorf("%s: %+v, want %+v", name, got, row.want)
		}
	}
	if got := Read(filepath.Join(dir, "none")); got != (Machine{}) {
		t.Errorf("without the file: %+v", got)
	}
}
