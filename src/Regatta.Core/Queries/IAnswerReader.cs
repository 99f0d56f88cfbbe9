namespace Regatta.Core.Queries;

/// <summary>Reads a response from a view in steps, and holds its records until it is disposed. Not thread-safe.</summary>
public interface IAnswerReader<out T> : IDisposable
{
    /// <summary>Reads for about <paramref name="units"/> nanoseconds.</summary>
    /// <returns>True: the answer is complete, see <see cref="Take"/>.</returns>
    bool Advance(long units);

    T Take();
}
