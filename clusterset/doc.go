// Package clusterset links meshes to a cluster set (KEP-1645): Services are exported to all of them, and
// Deployments spread over them. There is no hub: each mesh has its own record of its links, reads the
// others' catalogs, and writes only its own objects.
//
//	[Router]    every machine      packets and requests, to the peers that are connected (package tunnel)
//	[Links]     every full peer    the record, tokens, connections to linked meshes, this mesh's catalog
//	[Importer]  with controllers   ServiceImports (package merge), copies of Deployments, their shares
//
// Its invariant: a linked mesh gets no right in this one but what was granted by name: exported Services,
// namespaces that accept its Deployments, and roles that are bound to its users.
package clusterset
