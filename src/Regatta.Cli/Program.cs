using Regatta.Cli;
using Regatta.Cli.Running;

using Interruption interruption = Interruption.Listen();
return await CommandLine.RunAsync(args, CommandContext.OfThisProcess(), interruption.Token);
