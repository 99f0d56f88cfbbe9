using Regatta.Cli;
using Regatta.Cli.Nodes;
using Regatta.Cli.Running;
using Regatta.Server.Releases.Guards;

if (args is [SchemaWorker.Argument])
    return SchemaWorker.Run();

// Listen before anything slow, such as parsing. Other commands, and `regatta dev` too, should end with their terminal.
bool isNode = args is [NodeCommand.Leader or NodeCommand.Follower, ..];
using Hangups? hangups = isNode ? new() : null;
using Interruption interruption = Interruption.Listen(hasDeadline: isNode || args is ["dev", ..]);
return await CommandLine.RunAsync(args, CommandContext.OfThisProcess() with { Hangups = hangups }, interruption.Token);
