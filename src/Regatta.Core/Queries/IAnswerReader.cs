namespace Regatta.Core.Queries;

/// <summary>
/// Builds the response to a read incrementally, so that a long scan can pause. Holds its records until it is disposed. Not thread-safe.
/// </summary>
public interface IAnswerReader<out T> : IDisposable
{
    /// <summary>Reads for about <paramref name="units"/> nanoseconds.</summary>
    /// <returns>True if the response is complete. Call <see cref="Take"/> to get it.</returns>
    bool Advance(long units);

    T Take();
}
