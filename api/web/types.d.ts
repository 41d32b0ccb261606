/* The page's own types. Those of the API's replies are in wire.d.ts. */

/** The reply to a change. */
interface Envelope { Code: string; Message: string; Details: any }

/** The cluster whose servers arrive as they change. */
interface Tree { hint: string; cluster: ClusterState; servers: ServerState[] }
