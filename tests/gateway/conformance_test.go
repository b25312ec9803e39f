package gateway

import (
	"testing"

	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
	"sigs.k8s.io/gateway-api/conformance"
	"sigs.k8s.io/gateway-api/conformance/utils/suite"
)

// TestConformance runs all tests of the features that the GatewayClass names in its status. The suite's
// own flags work, such as -run-test and -report-output.
func TestConformance(t *testing.T) {
	installAPI(t)
	o := conformance.DefaultOptions(t)
	o.GatewayClassName = "skein"
	o.ConformanceProfiles = []suite.ConformanceProfileName{
		suite.GatewayHTTPConformanceProfileName, suite.GatewayGRPCConformanceProfileName, suite.GatewayTLSConformanceProfileName,
		suite.GatewayTCPConformanceProfileName, suite.GatewayUDPConformanceProfileName,
	}
	o.UsableNetworkAddresses = []gatewayv1.GatewaySpecAddress{{Type: new(gatewayv1.IPAddressType), Value: "198.18.0.250"}}
	o.UnusableNetworkAddresses = []gatewayv1.GatewaySpecAddress{{Type: new(gatewayv1.IPAddressType), Value: "192.0.2.1"}}
	o.Implementation.Organization, o.Implementation.Project, o.Implementation.URL = "skein", "skein", "https://skein.dev"
	o.Implementation.Contact = []string{"https://skein.dev"}
	o.RestConfig.QPS = -1 // its tests ask ten times a second
	conformance.RunConformanceWithOptions(t, o)
}
