namespace Regatta.Core;

/// <summary>
/// A condition of a transaction: <c>stored OPERATOR operand</c>. For a range it must hold for every key; for an empty range it is false.
/// For a missing single key <see cref="CompareTarget.Value"/> and <see cref="CompareTarget.Exists"/> are false for every operator; the
/// numeric targets compare as 0. <see cref="CompareTarget.Count"/> is the exception: it is about the range as a whole.
/// </summary>
/// <param name="Keys">The key or range to compare.</param>
/// <param name="Operator">The relation of the stored value to the operand.</param>
/// <param name="Target">Which stored property is compared.</param>
/// <param name="Value">Operand for <see cref="CompareTarget.Value"/>, compared bytewise.</param>
/// <param name="Number">Operand for the numeric targets.</param>
public readonly record struct Compare(
    KeyRange Keys, CompareOperator Operator, CompareTarget Target, ReadOnlyMemory<byte> Value, long Number);

/// <summary>The operator of a transaction's condition. The numbers equal those in the protobuf messages.</summary>
public enum CompareOperator : byte
{
    Equal = 0,
    Greater = 1,
    Less = 2,
    NotEqual = 3,
}

/// <summary>The property of a key that a transaction's condition tests.</summary>
public enum CompareTarget : byte
{
    /// <summary>No operand: true if the key exists (for a non-empty range it always does).</summary>
    Exists = 0,
    Value = 1,
    Version = 2,
    CreateRevision = 3,
    ModRevision = 4,

    /// <summary>The key's lease id. Only available through the etcd API.</summary>
    Lease = 5,

    /// <summary>The number of keys in the range, which may be 0. Not in etcd's API.</summary>
    Count = 6,
}
