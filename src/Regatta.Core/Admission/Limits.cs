namespace Regatta.Core.Admission;

/// <summary>
/// Size limits for client requests. Checked before a request is proposed, never when it is applied, so that nodes with different limits
/// reach the same state.
/// </summary>
/// <param name="MaxKeyBytes">Longest key or range end, in bytes; at least 1.</param>
/// <param name="MaxValueBytes">Longest value, in bytes; at least 0.</param>
/// <param name="MaxRequestBytes">Largest request message, in bytes; the transport refuses larger ones before they are decoded.</param>
/// <param name="MaxTxnOperations">
/// Maximum number of compares in a transaction, and of operations in each of its branches; at least 1.
/// </param>
public sealed record Limits(int MaxKeyBytes, int MaxValueBytes, int MaxRequestBytes, int MaxTxnOperations)
{
    /// <summary>
    /// The sizes are the same as in Go Regatta (jamf/regatta). The limit on operations is our addition: it keeps a transaction from
    /// blocking its table for more than a few tens of milliseconds.
    /// </summary>
    public static Limits Default { get; } =
        new(MaxKeyBytes: 1024, MaxValueBytes: 2 << 20, MaxRequestBytes: 4 << 20, MaxTxnOperations: 10_000);
}
