package cloudinit

import (
	"encoding/json"
	"os"

	"k8s.io/apimachinery/pkg/util/validation"
)

// DataPath is where cloud-init keeps what the cloud says of this machine.
const DataPath = "/run/cloud-init/instance-data.json"

// Machine is this machine as its cloud has it. What is unknown is empty.
type Machine struct{ Zone, Region, InstanceType string }

// Read reads cloud-init's file. Machines without it are in no cloud.
func Read(path string) Machine {
	b, err := os.ReadFile(path)
	if err != nil {
		return Machine{}
	}
	type metadata struct {
		InstanceType string `json:"instance-type"`
	}
	var data struct {
		V1 struct {
			Zone   string `json:"availability_zone"`
			Region string `json:"region"`
		} `json:"v1"`
		DS struct {
			Own metadata `json:"meta_data"`
			EC2 metadata `json:"ec2_metadata"` // of clouds that answer like EC2 as well
		} `json:"ds"`
	}
	if json.Unmarshal(b, &data) != nil {
		return Machine{}
	}
	m := Machine{Zone: data.V1.Zone, Region: data.V1.Region, InstanceType: data.DS.Own.InstanceType}
	if m.InstanceType == "" {
		m.InstanceType = data.DS.EC2.InstanceType
	}
	for _, s := range []*string{&m.Zone, &m.Region, &m.InstanceType} {
		if len(validation.IsValidLabelValue(*s)) > 0 {
			*s = ""
		}
	}
	return m
}
