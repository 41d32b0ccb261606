/* What the views of recoveries, the audit and the nodes read, as in api/wire/page. */

interface RehearsalReply {
  ClusterName: string; ClusterAlias: string; MasterKey: InstanceKey; IsMasterDead: boolean; Headline: string; LossSentence: string; Successor: Successor;
  HeldBackBy: { Effect: 'prevents' | 'delays' | 'endangers'; Kind: string; Message: string; Fix: string; EndsAt: string; SecondsLeft: number }[];
  Candidates: { Rank: number; InstanceKey: InstanceKey; MayBePromoted: boolean; Reasons: string[]; Drawbacks: string[] }[];
  LostReplicas: { InstanceKey: InstanceKey; Reason: string }[];
  Steps: { Number: number; Stage: number; InstanceKey: InstanceKey; Description: string; Undo: string; ExpectedMs: number | null }[];
  Notes: string[]; Better: { Text: string; Detail: string }[];
  Survival: { Kind: string; Lost: string; Outcome: string; Detail: string; Fix: string }[];
}

interface TimelineStep { Phase: string; InstanceKey: InstanceKey; Name: string; Text: string; State: 'next' | 'now' | 'past' | 'failed'; BeginMs: number | null; EndMs: number | null; Error: string }
interface PlacedServer { InstanceKey: InstanceKey; Name: string; SourceKey: InstanceKey; Note: string }
interface Acknowledgement { By: string; At: string; Comment: string }

interface RecoveryTimeline {
  State: 'running' | 'done' | 'refused'; Tone: Tone; Sentence: string; Reason: string; IsPlanned: boolean; Node: string; Term: number; FailedName: string; SuccessorName: string;
  FailedAt: string; DetectionMs: number; LostTransactions: string; IsLossless: boolean; IsForced: boolean; IsOver: boolean;
  NoWritesMs: number | null; Lost: string; Steps: TimelineStep[]; Evidence: { AfterMs: number; Text: string }[];
  Hooks: { Name: string; ExitCode: number | null; TookMs: number | null; Output: string }[];
  Before: PlacedServer[]; After: PlacedServer[]; Acknowledgement: Acknowledgement | null; BlockedUntil: string;
  WaysOut: { Text: string; Detail: string; ForceKey: InstanceKey }[];
}

interface RecoveryReply { UID: string; ClusterId: string; ClusterName: string; ClusterAlias: string; Analysis: string; FailedKey: InstanceKey; SuccessorKey: InstanceKey; StartTimestamp: string; EndTimestamp: string; Errors: string[]; OtherErrors: string[]; Timeline: RecoveryTimeline }

interface RecoveryLine {
  UID: string; StartedAt: string; ClusterName: string; ClusterAlias: string; State: 'running' | 'done' | 'refused'; Tone: Tone; Sentence: string; IsPlanned: boolean;
  FailedAt: string; IsOver: boolean; NoWritesMs: number | null; Lost: string; Acknowledgement: Acknowledgement | null;
}

interface PollMinute { At: string; Polls: number; Failed: number; MedianMs: number; P99Ms: number }
interface NodeState { Name: string; Host: string; Version: string; IsThis: boolean; Acts: boolean; Tone: Tone; Sentence: string; Minutes: PollMinute[] | null }
interface TermOfNode { Term: number; Node: string; BeganAt: string; Reason: string }
interface NodesReply { Tone: Tone; Sentence: string; Detail: string; Setup: string; ActingNode: string; Term: number; Since: string; CountInstances: number; Nodes: NodeState[]; Terms: TermOfNode[] }
