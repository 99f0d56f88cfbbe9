using System.Collections.Immutable;

namespace Regatta.Core;

/// <summary>Versions of keys that were read together from one revision of the changelog.</summary>
/// <param name="Records">If a key has several records, the last one counts.</param>
/// <param name="Bytes">How many bytes were read. The records refer to them.</param>
/// <param name="IsWhole">Whether the revision has no further version of this kind, so that reading it again is useless.</param>
public readonly record struct KeyVersions(ImmutableArray<KeyRecord> Records, long Bytes, bool IsWhole);
