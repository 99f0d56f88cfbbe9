namespace Regatta.Core.Queries;

/// <summary>
/// Builds the response to a read in steps, so that a long scan can pause. The records read so far stay in memory until the reader is
/// disposed. Not thread-safe.
/// </summary>
public interface IIncrementalQuery<out T> : IDisposable
{
    /// <summary>Continues building the response, and pauses after an estimated <paramref name="units"/> nanoseconds of work.</summary>
    /// <returns>True if the response is complete.</returns>
    bool Advance(long units);

    T TakeResult();
}
