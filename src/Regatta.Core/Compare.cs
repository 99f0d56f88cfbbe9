namespace Regatta.Core;

/// <summary>A condition of a transaction, which compares a stored property of a key with an operand.</summary>
/// <remarks>
/// A condition on a range must hold for every key in it, and is false if there are no keys. The exception is
/// <see cref="CompareTarget.Count"/>, which applies to the range as a whole. If a single key is missing, its numeric properties count as 0,
/// and conditions on <see cref="CompareTarget.Value"/> and <see cref="CompareTarget.Exists"/> are always false.
/// </remarks>
/// <param name="Value">Operand for <see cref="CompareTarget.Value"/>, compared bytewise.</param>
/// <param name="Number">Operand for the numeric targets.</param>
public readonly record struct Compare(
    KeyRange Keys, CompareOperator Operator, CompareTarget Target, ReadOnlyMemory<byte> Value, long Number);

/// <summary>The numbers equal those in the protobuf messages.</summary>
public enum CompareOperator : byte
{
    Equal = 0,
    Greater = 1,
    Less = 2,
    NotEqual = 3,
}

public enum CompareTarget : byte
{
    /// <summary>Tests whether the key exists, or whether the range contains any key. It takes no operand.</summary>
    Exists = 0,
    Value = 1,
    Version = 2,
    CreateRevision = 3,
    ModRevision = 4,

    /// <summary>Only available through the etcd API.</summary>
    Lease = 5,

    /// <summary>The number of keys in the range, which may be 0. Not in etcd's API.</summary>
    Count = 6,
}
