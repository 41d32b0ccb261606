/* What the API says, as in api/wire/page. */

type Tone = 'down' | 'warn' | 'run' | 'done' | 'pause' | 'left' | 'ok';

/** Port 0: none. */
interface InstanceKey { Hostname: string; Port: number }

interface Envelope { Code: string; Message: string; Details: any }

interface Session {
  User: string; MayChange: boolean; WhyNot: string; Node: string; Version: string; URLPrefix: string; Time: string;
  ReasonableLagSeconds: number; IsAuditKept: boolean; Message: string;
}

interface Standing {
  Time: string; Node: string; ActingNode: string; Term: number; IsHealthy: boolean; Error: string; Warnings: string[];
  RecoveriesEnabled: boolean; RecoveriesOff: string; CountUnacknowledged: number; RunningOperations: string[]; Tone: Tone;
  Headline: string; HeadlineClusters: string[]; Detail: string; Title: string;
}

type Outcome = 'safe' | 'loss' | 'none';

interface Successor { Outcome: Outcome; InstanceKey: InstanceKey; Name: string; Seconds: number | null; Loss: string; Reason: string }

interface Finding { Code: string; Severity: 'critical' | 'warning' | 'info'; InstanceKey: InstanceKey; Reason: string; Detail: string; Remedy: string }

interface ClusterState {
  ClusterName: string; ClusterAlias: string; ClusterId: string; State: string; Tone: Tone; Rank: number; Sentence: string;
  MasterKey: InstanceKey; MasterName: string; IsMasterReachable: boolean; CountInstances: number; CountFindings: number; Findings: Finding[];
  LagSeconds: number | null; LagTrend: (number | null)[];
  Protection: { Kind: string; Word: string; Detail: string; Sentence: string };
  Successor: Successor; CandidateKey: InstanceKey; CandidateName: string; IsBlocked: boolean; HeldBackBy?: string; RecoveriesOff?: string; RecoveriesOffDetail?: string; RecoveryUID: string; Flavor: string; Versions: string[];
}

type LinkState = 'none' | 'semi-sync' | 'replicates' | 'lags' | 'delayed' | 'stopped' | 'cannot connect' | 'held' | 'group';

interface ServerState {
  InstanceKey: InstanceKey; Name: string; Role: string; SourceKey: InstanceKey; Depth: number; CountReplicas: number;
  Tone: Tone; Brief: string; Sentence: string; IsReachable: boolean; Link: LinkState; Receiver: string; Applier: string;
  LagSeconds: number | null; LagTrend: (number | null)[]; DelaySeconds: number; QueuedTransactions: number | null; Error: string;
  IsReadOnly: boolean; Version: string; Flavor: string; DataCenter: string; Region: string; Environment: string;
  HasBinlog: boolean; BinlogFormat: string; IsSemiSync: boolean; GtidMode: string; ErrantGtidSet: string; CountErrant: number;
  PromotionRule: string; IfMasterDied: string; Downtime: { Owner: string; Reason: string; EndsAt: string } | null;
  Maintenance: string; Tags: string[]; Pools: string[]; ExternalSources: InstanceKey[]; Channels: { Name: string; SourceKey: InstanceKey; Link: LinkState; LagSeconds: number | null; Error: string }[];
  Group: { Name: string; Role: string; State: string; IsSinglePrimary: boolean } | null;
  Moving: { ExecutedGtidSet: string; BinlogCoordinates: string; UptimeSeconds: number | null; LastSeen: string };
}

interface RecordedCluster {
  MasterKey: InstanceKey; MasterName: string; Writes: 'writable' | 'read-only' | 'never';
  Members: { InstanceKey: InstanceKey; Name: string; State: string; Summary: string }[];
  Differences: { InstanceKey: InstanceKey; Message: string }[];
}

interface Target { InstanceKey: InstanceKey; Act: 'move' | 'take over' | 'no'; Reason: string }

interface Happening { Id?: number; At: string; Kind: string; Type?: string; ClusterName: string; ClusterAlias?: string; InstanceKey: InstanceKey; Sentence: string }

/** The cluster whose servers arrive as they change. */
interface Tree { hint: string; cluster: ClusterState; servers: ServerState[] }
